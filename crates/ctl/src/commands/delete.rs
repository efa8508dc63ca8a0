//! `muster delete`: removes a set, with or without the objects on its clusters.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, Patch, PatchParams, Preconditions};
use muster_api::constants::{CONSENT_ANNOTATION, PAUSED_ANNOTATION};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::{ManifestWorkStatus, RawManifestWork};
use muster_fleet::replicaset::Progress;
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::confirm::Question;
use super::diff::{self, Plan};
use super::interrupt::interruptible;
use super::set::{CONCURRENT_WRITES, SetArgs, Target};
use crate::error::{CommandError, finish};
use crate::output::print_line;
use crate::value_parsers::duration;
use crate::{fetch, process};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The most cluster names in a message.
const MAX_NAMES: usize = 5;

#[derive(Debug, Args)]
#[allow(clippy::struct_excessive_bools, reason = "they are flags")]
pub struct DeleteArgs {
    /// Leave its objects running on the clusters.
    #[arg(long)]
    orphan: bool,
    /// Show what would be deleted in which cluster, and delete nothing.
    #[arg(long, conflicts_with = "orphan")]
    dry_run: bool,
    /// Delete its data too, without asking. Otherwise a script keeps it.
    #[arg(short, long)]
    yes: bool,
    /// Wait until its works are gone.
    #[arg(
        long, default_value_t = true, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", action = clap::ArgAction::Set, value_name = "true|false"
    )]
    wait: bool,
    /// How long to wait for the agents before exiting with code 3.
    #[arg(long, default_value = "10m", value_parser = duration, value_name = "DURATION")]
    timeout: Duration,
    #[command(flatten)]
    set: SetArgs,
}

impl DeleteArgs {
    pub fn run(self) -> ExitCode {
        finish(process::block_on(Box::pin(async {
            let target = Target::open(&self.set).await?;
            let set = target.get().await?;
            if self.dry_run {
                return diff::show(&target, &Plan::of_deletion(&target).await?, None).await;
            }
            if !self.orphan && set.metadata.deletion_timestamp.is_none() {
                Box::pin(self.ask(&target, &set)).await?;
            }
            interruptible(self.delete(&target, &set)).await
        })))
    }

    /// Gives the set the consent to delete its data, or takes an earlier one away.
    async fn ask(&self, target: &Target, set: &ManifestWorkReplicaSet) -> Result<(), CommandError> {
        let question = Question {
            target,
            old: set,
            new: None,
            yes: self.yes,
            generation: set.metadata.generation.unwrap_or_default(),
        };
        let consent = question.consent().await?;
        if consent.as_ref() == set.annotations().get(CONSENT_ANNOTATION) {
            return Ok(());
        }
        let metadata = json!({"uid": set.uid(), "annotations": {CONSENT_ANNOTATION: consent}});
        let (params, patch) = (
            PatchParams::default(),
            Patch::Merge(json!({"metadata": metadata})),
        );
        let patched = target.sets().patch(&target.name, &params, &patch).await;
        patched
            .map(drop)
            .map_err(|source| target.failed("change", source))
    }

    async fn delete(
        &self,
        target: &Target,
        set: &ManifestWorkReplicaSet,
    ) -> Result<(), CommandError> {
        if self.orphan {
            if set.metadata.deletion_timestamp.is_some() {
                return Err(target.refused("it is being deleted already, too late for --orphan"));
            }
            pause_and_orphan(target).await?;
            let what = "is paused and not deleted, because --orphan is not confirmed";
            self.wait_for(target, what, || orphan_works(target)).await?;
        }
        let same = DeleteParams::default().preconditions(Preconditions {
            uid: set.uid(),
            resource_version: None,
        });
        let deleted = target.sets().delete(&target.name, &same).await;
        deleted.map_err(|source| target.failed("delete", source))?;
        if self.wait {
            let what = "is still being deleted";
            self.wait_for(target, what, || remains(target, set)).await?;
        }
        let kept = if self.orphan {
            "; its objects stay"
        } else {
            ""
        };
        print_line(format_args!("{target} deleted{kept}"))
    }

    /// Polls until `pending` returns `None` instead of the clusters that it waits for.
    async fn wait_for<Fut>(
        &self,
        target: &Target,
        what: &str,
        pending: impl Fn() -> Fut,
    ) -> Result<(), CommandError>
    where
        Fut: Future<Output = Result<Option<BTreeSet<String>>, CommandError>>,
    {
        let mut last = BTreeSet::new();
        let polled = timeout(self.timeout, async {
            while let Some(clusters) = pending().await? {
                last = clusters;
                sleep(POLL_INTERVAL).await;
            }
            Ok(())
        });
        polled.await.unwrap_or_else(|_| {
            let names: Vec<_> = last.iter().take(MAX_NAMES).map(String::as_str).collect();
            let more = if last.len() > MAX_NAMES { ", …" } else { "" };
            let whom = if names.is_empty() {
                "the hub".to_owned()
            } else {
                names.join(", ")
            };
            Err(CommandError::Incomplete(format!(
                "{target} {what}: waited {:?} for {whom}{more}",
                self.timeout
            )))
        })
    }
}

fn orphaning() -> Value {
    json!({"deleteOption": {"propagationPolicy": "Orphan", "selectivelyOrphans": null}})
}

/// The pause keeps the hub from rolling anything out. Should the set be resumed, its template
/// agrees with its works.
async fn pause_and_orphan(target: &Target) -> Result<(), CommandError> {
    let patch = Patch::Merge(
        json!({"metadata": {"annotations": {PAUSED_ANNOTATION: "true"}},
        "spec": {"manifestWorkTemplate": orphaning()}}),
    );
    let (api, params) = (target.sets(), PatchParams::default());
    let patched = api.patch(&target.name, &params, &patch).await;
    patched
        .map(drop)
        .map_err(|source| target.failed("pause", source))
}

/// Marks the works, and returns the clusters that have not confirmed it. A deletion event has no
/// spec, so each agent must have this one beforehand.
async fn orphan_works(target: &Target) -> Result<Option<BTreeSet<String>>, CommandError> {
    if Progress::from_set(&target.get().await?) == Progress::Unseen {
        return Ok(Some(BTreeSet::new()));
    }
    let (mut pending, mut unmarked) = (BTreeSet::new(), Vec::new());
    let each = |work: RawManifestWork| {
        let spec: Value = diff::parse(work.spec.as_deref());
        let status: ManifestWorkStatus = diff::parse(work.status.as_deref());
        let cluster = work.namespace().unwrap_or_default();
        let mut seen = status.conditions.iter().map(|it| it.observed_generation);
        if work.metadata.deletion_timestamp.is_some() {
            return;
        }
        if spec["deleteOption"]["propagationPolicy"] != "Orphan" {
            unmarked.push((cluster.clone(), work.name_any()));
        } else if seen.any(|it| it == work.metadata.generation) {
            return;
        }
        pending.insert(cluster);
    };
    target.works(each).await?;
    let writes = stream::iter(unmarked).map(|(cluster, name)| async move {
        let api = Api::<RawManifestWork>::namespaced(target.access.client.clone(), &cluster);
        let patch = Patch::Merge(json!({"spec": orphaning()}));
        match api.patch(&name, &PatchParams::default(), &patch).await {
            Err(error) if !fetch::is_missing(&error, &name) => Err(error),
            _ => Ok(()),
        }
    });
    let written = writes
        .buffer_unordered(CONCURRENT_WRITES)
        .try_collect::<()>();
    written
        .await
        .map_err(|source| target.failed("change the works of", source))?;
    Ok((!pending.is_empty()).then_some(pending))
}

/// Returns the clusters that still have works, as long as these or the set exist.
async fn remains(
    target: &Target,
    set: &ManifestWorkReplicaSet,
) -> Result<Option<BTreeSet<String>>, CommandError> {
    let now = fetch::get(&target.sets(), &target.name).await;
    let now = now.map_err(|source| target.failed("read", source))?;
    if now.as_ref().is_some_and(|it| it.uid() != set.uid()) {
        return Ok(None);
    }
    let mut clusters = BTreeSet::new();
    match target.works(|work| clusters.extend(work.namespace())).await {
        // A team may not read the works of its clusters.
        Err(error) if error.is_forbidden() => {}
        listed => listed?,
    }
    Ok((now.is_some() || !clusters.is_empty()).then_some(clusters))
}
