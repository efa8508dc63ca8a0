//! `muster delete`: removes a set, with or without the objects on its clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use futures::{StreamExt, TryStreamExt, stream};
use kube::ResourceExt;
use kube::api::{Api, DeleteParams, ListParams, Patch, PatchParams, Preconditions};
use muster_api::conditions;
use muster_api::constants::{PAUSED_ANNOTATION, REASON_SET_DELETED, WORK_DELETING};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::{ManifestWorkStatus, RawManifestWork};
use muster_contract::annotations::{CONSENT_ANNOTATION, NO_HOOKS_ANNOTATION};
use muster_ctl::error::{CommandError, finish};
use muster_ctl::output::print_line;
use muster_ctl::target::CONCURRENT_WRITES;
use muster_ctl::target::Target;
use muster_ctl::value_parsers::duration;
use muster_ctl::works::Detail;
use muster_ctl::{fetch, print, process};
use muster_fleet::replicaset::{Progress, depends_on, find_cycle, qualified};
use muster_kubeclient::list_each;
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::confirm::{Question, Terminal};
use super::diff::{self, Plan, Planned, Review, Scrutiny};
use super::interrupt::interruptible;
use super::orphan::{GoneArgs, Orphaning, orphaning_spec, some_of};
use super::set::SetArgs;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The least time before and between the notes on what a deletion waits for.
const NOTE_INTERVAL: Duration = Duration::from_secs(3);

/// What a command still waits for.
#[derive(Debug, Default)]
struct Pending {
    clusters: BTreeSet<String>,
    /// In the words of the hub or an agent. It may be empty.
    reason: String,
}

#[derive(Debug, Args)]
#[command(mut_arg("agent_gone", |it| it.requires("orphan")))]
pub struct DeleteArgs {
    #[command(flatten)]
    deletion: Deletion,
    #[command(flatten)]
    set: SetArgs,
}

/// How a set is deleted.
#[derive(Debug, Default, Args)]
#[allow(clippy::struct_excessive_bools, reason = "they are flags")]
pub(super) struct Deletion {
    /// Leave its objects running on the clusters.
    #[arg(long)]
    orphan: bool,
    #[command(flatten)]
    gone: GoneArgs,
    /// Show what would be deleted in which cluster, and delete nothing.
    #[arg(long, conflicts_with = "orphan")]
    dry_run: bool,
    /// Skip Helm's delete hooks. This also ends a deletion that waits for one.
    #[arg(long)]
    no_hooks: bool,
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
}

impl DeleteArgs {
    pub fn run(self) -> ExitCode {
        finish(process::block_on(Box::pin(async {
            self.deletion.run(&self.set.open().await?).await
        })))
    }
}

impl Deletion {
    /// Returns the deletion of `muster apply --prune`, which waits only if it has a `timeout`.
    pub(super) fn of_pruning(yes: bool, timeout: Option<Duration>) -> Self {
        Self {
            yes,
            wait: timeout.is_some(),
            timeout: timeout.unwrap_or_default(),
            ..Self::default()
        }
    }

    async fn run(&self, target: &Target) -> Result<(), CommandError> {
        let set = match target.get().await {
            Err(missing @ CommandError::NotFound(_)) if self.no_hooks && !self.dry_run => {
                return interruptible(self.skip_hooks_of_works(target, missing)).await;
            }
            set => set?,
        };
        refuse_with_dependents(target).await?;
        if self.dry_run {
            let mut plan = Box::pin(Plan::of_change(target, &set, None)).await?;
            if self.no_hooks {
                plan.skip_hooks();
            }
            let scrutiny = Scrutiny::new(None, Terminal::consent(self.yes));
            let review = Box::pin(Review::of_plan(target, &plan, &scrutiny)).await?;
            return review.print(target, None).await?.of_dry_run(target);
        }
        let mut consent = None;
        if !self.orphan && set.metadata.deletion_timestamp.is_none() {
            consent = Box::pin(self.ask(target, &set, &[])).await?;
        }
        Box::pin(self.proceed(target, &set, consent.as_deref())).await
    }

    /// Deletes a set with the result of an earlier [question](Self::ask).
    pub(super) async fn run_asked(
        &self,
        target: &Target,
        set: &ManifestWorkReplicaSet,
        consent: Option<&str>,
    ) -> Result<(), CommandError> {
        refuse_with_dependents(target).await?;
        Box::pin(self.proceed(target, set, consent)).await
    }

    /// Returns the consent to delete the set's data, if there is one. Changes nothing.
    pub(super) async fn ask(
        &self,
        target: &Target,
        set: &ManifestWorkReplicaSet,
        planned: &[Planned],
    ) -> Result<Option<String>, CommandError> {
        let question = Question {
            target,
            old: set,
            new: None,
            yes: self.yes,
            generation: set.metadata.generation.unwrap_or_default(),
            shrinkage: None,
            planned,
        };
        Ok(Box::pin(question.ask()).await?.consent)
    }

    /// Gives the set the consent, or takes an earlier one away, and deletes it.
    async fn proceed(
        &self,
        target: &Target,
        set: &ManifestWorkReplicaSet,
        consent: Option<&str>,
    ) -> Result<(), CommandError> {
        let is_first = set.metadata.deletion_timestamp.is_none();
        if !self.orphan && is_first {
            annotate(target, set, CONSENT_ANNOTATION, consent).await?;
        }
        if self.no_hooks || is_first {
            let value = self.no_hooks.then_some("true");
            annotate(target, set, NO_HOOKS_ANNOTATION, value).await?;
        }
        interruptible(self.delete(target, set)).await
    }

    /// A set that is deleted in the background goes before its works, and cannot tell them.
    async fn skip_hooks_of_works(
        &self,
        target: &Target,
        missing: CommandError,
    ) -> Result<(), CommandError> {
        let mut works = Vec::new();
        let listed = target
            .works(Detail::Conditions, |work| works.push(work.metadata))
            .await;
        works.retain(|it| it.deletion_timestamp.is_some());
        if listed.is_err() || works.is_empty() {
            return Err(missing);
        }
        let patch = json!({"metadata": {"annotations": {NO_HOOKS_ANNOTATION: "true"}}});
        let (patch, params) = (&Patch::Merge(patch), &PatchParams::default());
        let writes = stream::iter(works).map(|work| async move {
            let (cluster, name) = (
                work.namespace.unwrap_or_default(),
                work.name.unwrap_or_default(),
            );
            let api = Api::<RawManifestWork>::namespaced(target.access.client.clone(), &cluster);
            match api.patch_metadata(&name, params, patch).await {
                Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
                patched => patched
                    .map(drop)
                    .map_err(|it| target.failed("change a work of", it)),
            }
        });
        writes
            .buffer_unordered(CONCURRENT_WRITES)
            .try_collect::<()>()
            .await?;
        self.await_end(target, None).await?;
        print_line(format_args!("{target} deleted"))
    }

    /// Waits for the works, and for the set with this UID.
    async fn await_end(&self, target: &Target, uid: Option<&str>) -> Result<(), CommandError> {
        if !self.wait {
            return Ok(());
        }
        self.wait_for(target, "is still being deleted", || remains(target, uid))
            .await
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
        self.await_end(target, set.metadata.uid.as_deref()).await?;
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
            Ok(is_unseen.then(Pending::default))
        };
        self.wait_for(target, what, unseen).await?;
        unconfirmed.extend(orphaning.run(format!("{target} {what}")).await?);
        Ok(format!("; its objects stay{unconfirmed}"))
    }

    /// Polls until `pending` returns `None` instead of what it waits for.
    async fn wait_for<Fut>(
        &self,
        target: &Target,
        what: &str,
        pending: impl Fn() -> Fut,
    ) -> Result<(), CommandError>
    where
        Fut: Future<Output = Result<Option<Pending>, CommandError>>,
    {
        let mut last = Pending::default();
        let polled = timeout(self.timeout, async {
            let (mut noted, mut noted_at) = (String::new(), Instant::now());
            let mut asked_at = Instant::now();
            while let Some(now) = pending().await? {
                last = now;
                let is_new = !last.reason.is_empty() && last.reason != noted;
                if is_new && noted_at.elapsed() >= NOTE_INTERVAL {
                    print::note(&last.reason);
                    (noted, noted_at) = (last.reason.clone(), Instant::now());
                }
                // The lists of a large fleet must leave the hub time for the deletion.
                sleep(POLL_INTERVAL.max(2 * asked_at.elapsed())).await;
                asked_at = Instant::now();
            }
            Ok(())
        });
        polled.await.unwrap_or_else(|_| {
            let Pending { clusters, reason } = &last;
            let whom = if clusters.is_empty() {
                "the hub".to_owned()
            } else {
                some_of(clusters)
            };
            let separator = if reason.is_empty() { "" } else { "; " };
            Err(CommandError::Incomplete(format!(
                "{target} {what}: waited {:?} for {whom}{separator}{reason}",
                self.timeout
            )))
        })
    }
}

/// Gives a set an annotation, or takes that away.
async fn annotate(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    key: &str,
    value: Option<&str>,
) -> Result<(), CommandError> {
    if set.annotations().get(key).map(String::as_str) == value {
        return Ok(());
    }
    let patch = json!({"metadata": {"uid": set.uid(), "annotations": {key: value}}});
    let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
    let patched = target.sets().patch(&target.name, &params, &patch).await;
    patched
        .map(drop)
        .map_err(|source| target.failed("change", source))
}

/// Sets that depend on this one would break, or keep its works. A deletion cannot be called off.
async fn refuse_with_dependents(target: &Target) -> Result<(), CommandError> {
    let (mut needs, mut dependents) = (BTreeMap::new(), BTreeSet::new());
    let home = &target.access.namespace;
    // The sets of the same namespace go by their names.
    let id = |(namespace, name): (&str, &str)| {
        if namespace == home {
            name.to_owned()
        } else {
            format!("{namespace}/{name}")
        }
    };
    let mut each = |set: ManifestWorkReplicaSet| {
        let (namespace, name) = (set.namespace().unwrap_or_default(), set.name_any());
        let own = depends_on(&set).into_iter();
        let own: Vec<_> = own.map(|it| id(qualified(&namespace, &it))).collect();
        if own.contains(&target.name) && set.metadata.deletion_timestamp.is_none() {
            dependents.insert(id((&namespace, &name)));
        }
        needs.insert(id((&namespace, &name)), own);
    };
    let (everywhere, all) = (
        Api::all(target.access.client.clone()),
        ListParams::default(),
    );
    let listed = list_each(&everywhere, &all, &mut each).await;
    if fetch::optional(listed, "the other sets", &mut Vec::new())?.is_none() {
        let listed = list_each(&target.sets(), &all, each).await;
        fetch::optional(listed, "the other sets", &mut Vec::new())?;
    }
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

/// Returns what the deletion waits for, as long as works or the set with this UID exist.
async fn remains(target: &Target, uid: Option<&str>) -> Result<Option<Pending>, CommandError> {
    let now = fetch::get(&target.sets(), &target.name).await;
    let now = now.map_err(|source| target.failed("read", source))?;
    if now
        .as_ref()
        .is_some_and(|it| it.metadata.uid.as_deref() != uid)
    {
        return Ok(None);
    }
    let status = now.as_ref().and_then(|it| it.status.as_ref());
    let mut reason = status.map(|it| it.message.clone());
    let mut clusters = BTreeSet::new();
    let each = |work: RawManifestWork| {
        let cluster = work.namespace().unwrap_or_default();
        if reason.is_none() {
            let status: ManifestWorkStatus = diff::parse(work.status.as_deref());
            let deleting = conditions::find(&status.conditions, WORK_DELETING);
            reason = deleting.map(|it| format!("cluster {cluster}: {}", it.message));
        }
        clusters.insert(cluster);
    };
    match target.works(Detail::Conditions, each).await {
        // A team may not read the works of its clusters.
        Err(error) if error.is_forbidden() => {}
        listed => listed?,
    }
    let reason = reason.unwrap_or_default();
    Ok((now.is_some() || !clusters.is_empty()).then_some(Pending { clusters, reason }))
}
