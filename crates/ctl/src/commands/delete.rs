//! `muster delete`: removes a set, with or without the objects on its clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use kube::ResourceExt;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use muster_api::constants::{CONSENT_ANNOTATION, PAUSED_ANNOTATION, REASON_SET_DELETED};
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::replicaset::{Progress, find_cycle};
use muster_kubeclient::list_each;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::confirm::Question;
use super::diff::{self, Plan};
use super::interrupt::interruptible;
use super::orphan::{GoneArgs, Orphaning, orphaning_spec, some_of};
use super::set::{SetArgs, Target};
use crate::error::{CommandError, finish};
use crate::output::print_line;
use crate::value_parsers::duration;
use crate::{fetch, process};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
#[command(mut_arg("agent_gone", |it| it.requires("orphan")))]
#[allow(clippy::struct_excessive_bools, reason = "they are flags")]
pub struct DeleteArgs {
    /// Leave its objects running on the clusters.
    #[arg(long)]
    orphan: bool,
    #[command(flatten)]
    gone: GoneArgs,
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
            refuse_with_dependents(&target).await?;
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
        let kept = if self.orphan {
            Box::pin(self.orphan(target, set)).await?
        } else {
            String::new()
        };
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
        print_line(format_args!("{target} deleted{kept}"))
    }

    /// Deletes the works, and returns what to say about their objects.
    async fn orphan(
        &self,
        target: &Target,
        set: &ManifestWorkReplicaSet,
    ) -> Result<String, CommandError> {
        if set.metadata.deletion_timestamp.is_some() {
            return Err(target.refused("it is being deleted already, too late for --orphan"));
        }
        let orphaning = Orphaning {
            client: &target.access.client,
            cluster: None,
            labels: Some(fetch::works_selector(
                &target.access.namespace,
                &target.name,
            )),
            cause: REASON_SET_DELETED,
            gone: &self.gone,
            timeout: self.timeout,
        };
        // First, so that a user without rights to works changes nothing.
        let decided = diff::decided(target, set).await?;
        let mut unconfirmed = orphaning.without_works(decided).await?;
        pause_and_orphan(target).await?;
        let what = "is paused and not deleted";
        let unseen = || async {
            let is_unseen = Progress::from_set(&target.get().await?) == Progress::Unseen;
            Ok(is_unseen.then(BTreeSet::new))
        };
        self.wait_for(target, what, unseen).await?;
        unconfirmed.extend(orphaning.run(format!("{target} {what}")).await?);
        Ok(format!("; its objects stay{unconfirmed}"))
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
            let whom = if last.is_empty() {
                "the hub".to_owned()
            } else {
                some_of(&last)
            };
            Err(CommandError::Incomplete(format!(
                "{target} {what}: waited {:?} for {whom}",
                self.timeout
            )))
        })
    }
}

/// The hub would keep the works until those sets have left, and a deletion cannot be called off.
async fn refuse_with_dependents(target: &Target) -> Result<(), CommandError> {
    let (mut needs, mut dependents) = (BTreeMap::new(), BTreeSet::new());
    let each = |set: ManifestWorkReplicaSet| {
        let (name, metadata) = (set.name_any(), set.metadata);
        let options = set
            .spec
            .options
            .with_annotations(metadata.annotations.as_ref());
        let own = options
            .ok()
            .and_then(|it| it.depends_on)
            .unwrap_or_default();
        if own.contains(&target.name) && metadata.deletion_timestamp.is_none() {
            dependents.insert(name.clone());
        }
        needs.insert(name, own);
    };
    let listed = list_each(&target.sets(), &ListParams::default(), each).await;
    fetch::optional(listed, "the other sets", &mut Vec::new())?;
    // The sets of a cycle do not wait for each other.
    let cycle = find_cycle(&target.name, |name| {
        needs.get(name).map_or(&[], Vec::as_slice)
    });
    if dependents.is_empty() || cycle.is_some() {
        return Ok(());
    }
    Err(target.refused(format_args!(
        "it is in the dependsOn of {}; delete those sets first, or apply them with --depends-on=",
        some_of(&dependents)
    )))
}

/// The pause keeps the hub from rolling anything out. Should the set be resumed, its template
/// agrees with its works.
async fn pause_and_orphan(target: &Target) -> Result<(), CommandError> {
    let patch = Patch::Merge(
        json!({"metadata": {"annotations": {PAUSED_ANNOTATION: "true"}},
        "spec": {"manifestWorkTemplate": orphaning_spec()}}),
    );
    let (api, params) = (target.sets(), PatchParams::default());
    let patched = api.patch(&target.name, &params, &patch).await;
    patched
        .map(drop)
        .map_err(|source| target.failed("pause", source))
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
