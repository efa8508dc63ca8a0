//! One pass over a work: apply, clean up, report.
//!
//! ```text
//! finalizer ─► record ─► each manifest, in kind order ─► what left the spec ─► status
//!                          GET, write if needed,          removed, record       one patch,
//!                          feedback                       updated               if changed
//! ```
//!
//! Upstream does this in three controllers at two paces. Here one pass does all of it, so that
//! every poll repairs drift, one GET of an object serves both its manifest and its feedback, and
//! the status has one writer. Polls are skipped while the objects stay as a pass has left them.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::conditions as read;
use muster_api::constants::{WORK_APPLIED, WORK_AVAILABLE, WORK_COMPLETE, WORK_PROGRESSING};
use muster_api::work::{
    AppliedManifestWork, ManifestResourceMeta, ManifestWorkSpec, ManifestWorkStatus,
};
use muster_cloudevents::work::MAX_CONTENT_BYTES;
use muster_work::apply::hooks::Stage;
use muster_work::dry_run::DryRun;
use muster_work::executor::{Executor, Rights};
use muster_work::feedback::FeedbackLimits;
use muster_work::inventory::Inventory;
use muster_work::manifest::{ManifestError, ManifestObjects, ParsedManifest};
use muster_work::manifest_config::ManifestConfigs;
use muster_work::ownership::Orphans;
use tokio::time::Instant;

use crate::AgentSettings;
use crate::client::applied_work;
use crate::client::calls::ApiError;
use crate::env::Env;
use crate::metrics::ReconcileResult;
use crate::object_key::key_of;
use crate::pass::apply_error::ApplyError;
use crate::pass::deletion::{self, Progress};
use crate::pass::manifest::Object;
use crate::pass::memory::Memory;
use crate::pass::outcome::Outcome;
use crate::pass::prune;
use crate::pass::record::Record;
use crate::pass::state::{Extras, KnownManifests, Pass, Tracked, completes};
use crate::pass::work_status::{self, ManifestReport};
use crate::requeue::RequeueReasons;
use crate::work::Work;
use muster_informers::{ObjectRead, SubscriptionClient};

/// How long the CRD of records may take to go and come back before works report a failure.
const DEFINITION_TIMEOUT: Duration = Duration::from_secs(60);

/// Why a pass runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// To bring the objects and the status up to date.
    Reconcile,
    /// To repair drift between two polls. Unless it fails, the status waits for the next poll.
    Repair,
}

/// Runs one pass. Subscribes to watched objects through `informers`.
pub(crate) async fn reconcile(
    env: &Env,
    work: Work,
    memory: Memory,
    informers: &SubscriptionClient,
    purpose: Purpose,
) -> Outcome {
    let mut memory = memory.for_work(&work);
    if work.deleting {
        env.claims.settle(&work, Vec::new());
        return deletion::run(env, work, memory).await;
    }
    let work = if work.has_finalizer() {
        work
    } else {
        match env.hub.add_finalizer(&work).await {
            Ok(work) => work,
            Err(error) if error.is_not_found() => {
                return Outcome::new(None, memory, ReconcileResult::Ok);
            }
            Err(error) => {
                return Outcome::new(Some(work), memory, ReconcileResult::Failed)
                    .failed(&error, "hub");
            }
        }
    };
    match work.admitted_spec() {
        Ok(spec) => {
            let dry_run = DryRun::of(&spec);
            let spec = dry_run.as_ref().map_or(&spec, |it| &it.spec);
            apply_and_report(
                env,
                work,
                spec,
                dry_run.as_ref(),
                memory,
                informers,
                purpose,
            )
            .await
        }
        Err(error) => {
            memory.subscriptions.clear();
            // The claim stays unsettled: a rejected spec may want any object.
            reject(env, work, memory, &error.to_string()).await
        }
    }
}

/// Reports why the spec is rejected. Only a new spec helps, so there is no retry of its own.
async fn reject(env: &Env, work: Work, memory: Memory, error: &str) -> Outcome {
    let now = Timestamp::now();
    let compose = |before: &_| work_status::rejected(before, error, work.generation, now);
    let written = env.hub.patch_status(&work, compose).await;
    let mut outcome = Outcome::new(Some(work), memory, ReconcileResult::Failed);
    outcome.error = Some(error.to_owned());
    report(outcome, written)
}

/// Adds the result of the status patch to the outcome.
fn report(mut outcome: Outcome, written: Result<Option<Work>, ApiError>) -> Outcome {
    match written {
        Ok(work) => {
            outcome.work = work;
            outcome
        }
        Err(error) => outcome.failed(&error, "hub"),
    }
}

/// Returns the settings for a work. One from a `manifest` event always reports raw JSON, because
/// its source wants the object's full status.
fn settings_for(work: &Work, settings: Arc<AgentSettings>) -> Arc<AgentSettings> {
    if !work.is_single_manifest {
        return settings;
    }
    let feedback = FeedbackLimits {
        raw_json: true,
        max_json_raw_bytes: settings.feedback.max_json_raw_bytes.max(MAX_CONTENT_BYTES),
    };
    Arc::new(AgentSettings {
        feedback,
        ..(*settings).clone()
    })
}

/// The options of a work. Those from a `manifest` event name no object, since there is only one.
fn configs_for<'a>(work: &Work, spec: &'a ManifestWorkSpec) -> ManifestConfigs<'a> {
    // Anyone can set the annotation, so do not rely on it alone.
    if work.is_single_manifest && spec.workload.manifests.len() == 1 {
        ManifestConfigs::for_any_object(&spec.manifest_configs)
    } else {
        ManifestConfigs::new(&spec.manifest_configs)
    }
}

/// Applies the work and reports.
async fn apply_and_report(
    env: &Env,
    work: Work,
    spec: &ManifestWorkSpec,
    dry_run: Option<&DryRun>,
    mut memory: Memory,
    informers: &SubscriptionClient,
    purpose: Purpose,
) -> Outcome {
    let manifests = spec.workload.manifests.iter().enumerate();
    let parsed: Vec<_> = manifests
        .map(|(ordinal, manifest)| ParsedManifest::parse(ordinal, manifest.as_json()))
        .collect();
    let objects = Inventory::of(parsed.iter().flatten());
    let (before, mut requeue) = (work.status(), RequeueReasons::default());
    let (is_unreported, known) = (before.conditions.is_empty(), memory.record.as_ref());
    let record = Record::ensure(env, &work, is_unreported, objects, known, &mut requeue).await;
    match &record {
        Ok(record) => {
            record.load_ledger(&mut memory);
            memory.unrecorded_since = None;
            if let Record::Read(record) = record
                && record.metadata.deletion_timestamp.is_some()
            {
                return Box::pin(release_and_begin_again(env, work, memory, record)).await;
            }
        }
        Err(error) if Box::pin(definition_returns(env, error, &mut memory)).await => {
            return await_definition(work, memory, error);
        }
        Err(_) => {}
    }
    memory.ledger.rights = Rights::of(spec.executor.as_ref());
    let mut pass = Pass {
        env,
        work: &work,
        before: &before,
        settings: settings_for(&work, env.settings()),
        memory,
        requeue,
        complete: is_complete(spec, &before.conditions, work.generation),
        executor: spec.executor.as_ref().map(Executor::from_spec),
        expects_new_objects: matches!(record, Ok(Record::New(_))),
        lost: None,
        gave_up: false,
        objects: HashMap::new(),
        named: ManifestObjects::default(),
        reads: Vec::new(),
        informers: Some(informers),
        compiled: HashMap::new(),
        ignore_fields: HashMap::new(),
        configs: configs_for(&work, spec),
        extras: Extras::of(&work, spec, dry_run.map(|it| &*it.unchanged)),
        orphans: Orphans::new(spec.delete_option.as_ref()),
        known: KnownManifests::of(&before.resource_status.manifests),
        stage: Stage::Main,
        blocker: None,
        defined_types: None,
        has_saved_ledger: false,
    };
    let (mut reports, tracked) = pass.manifests(parsed, record.as_ref()).await;
    env.claims.settle(&work, unsettled(&reports));
    if let Some(dry_run) = dry_run {
        Box::pin(pass.try_removals(&dry_run.removals, &mut reports)).await;
    }
    let mut error = None;
    if let Ok(record) = record {
        let left = pass.clean_up(record, tracked, &reports).await;
        pass.memory.record = left.unwrap_or_else(|failed| {
            pass.requeue.retry(&failed);
            error = Some(format!("failed to record the applied objects: {failed}"));
            None
        });
    }
    let (mut memory, requeue, reads) = (pass.memory, pass.requeue, pass.reads);
    memory.reconciled_generation = Some(work.generation);

    let mut tried = reports.iter().filter(|report| !report.is_waiting());
    let failed = tried.find_map(|report| report.applied.as_ref().err());
    let error = error.or_else(|| failed.map(ToString::to_string));
    let result = result_of(error.is_some(), requeue);
    let is_routine =
        result == ReconcileResult::Ok && read::is_true(&before.conditions, WORK_APPLIED);
    let written = if purpose == Purpose::Repair && is_routine {
        Ok(Some(work.clone()))
    } else {
        let (now, generation) = (Timestamp::now(), work.generation);
        let compose = |before: &_| {
            let mut status = work_status::compose(before, &reports, generation, now);
            prune::report(&memory.pruning, &mut status, generation);
            work.report_extensions(&mut status, now);
            status
        };
        let refused = &mut memory.refused;
        env.hub
            .patch_feedback(&work, &before, refused, compose)
            .await
    };
    let mut outcome = Outcome::new(Some(work), memory, result);
    outcome.requeue = requeue;
    outcome.error = error;
    outcome.has_executor = spec.executor.is_some();
    let reads = Some(reads).filter(|reads| reads.len() == reports.len());
    settle(env, report(outcome, written), &before, reads)
}

/// Decides whether a work goes on watching and polling. `reads` is set if all objects were read.
fn settle(
    env: &Env,
    mut outcome: Outcome,
    before: &ManifestWorkStatus,
    reads: Option<Vec<ObjectRead>>,
) -> Outcome {
    let settings = env.settings();
    if settings.stop_when_ready {
        release_watches_when_ready(&mut outcome, before, settings.poll_interval);
    } else {
        outcome.again |= std::mem::take(&mut outcome.memory.resting);
    }
    outcome.settled_at = reads.filter(|_| !needs_polls(&outcome, &settings));
    outcome
}

fn result_of(has_failed: bool, requeue: RequeueReasons) -> ReconcileResult {
    // A workload that is not ready is none of the agent's doing.
    let own = RequeueReasons {
        pods: false,
        ..requeue
    };
    match (has_failed, own == RequeueReasons::default()) {
        (true, _) => ReconcileResult::Failed,
        (false, true) => ReconcileResult::Ok,
        (false, false) => ReconcileResult::Pending,
    }
}

/// Returns whether this generation of a work is applied and has completed, and still has a rule
/// that can complete it.
fn is_complete(spec: &ManifestWorkSpec, conditions: &[Condition], generation: i64) -> bool {
    let mut configs = spec.manifest_configs.iter();
    read::is_true_for(conditions, WORK_COMPLETE, generation)
        && read::is_true_for(conditions, WORK_APPLIED, generation)
        && configs.any(|config| completes(&config.condition_rules))
}

/// Returns whether a work depends on more than its objects and its record.
fn needs_polls(outcome: &Outcome, settings: &AgentSettings) -> bool {
    let subscriptions = &outcome.memory.subscriptions;
    outcome.result != ReconcileResult::Ok
        // Authorizers other than RBAC change without an event.
        || outcome.has_executor
        // The end of a fight is no event.
        || outcome.memory.repairs.values().any(|it| it.fight().is_some())
        || subscriptions.is_lagging()
        || settings.stop_when_ready && !subscriptions.is_empty()
}

/// The objects that could not be applied, by any of the manifests.
fn unsettled(reports: &[ManifestReport]) -> Vec<ManifestResourceMeta> {
    let (applied, failed): (Vec<_>, Vec<_>) =
        reports.iter().partition(|report| report.applied.is_ok());
    let applied: HashSet<String> = applied.iter().map(|report| key_of(&report.meta)).collect();
    failed
        .into_iter()
        .map(|report| &report.meta)
        .filter(|meta| !applied.contains(&key_of(meta)))
        .cloned()
        .collect()
}

/// Releases the watches of a work that has been ready and unchanged for `quiet`, and restores them
/// when that ends.
fn release_watches_when_ready(outcome: &mut Outcome, before: &ManifestWorkStatus, quiet: Duration) {
    let Some(work) = &outcome.work else { return };
    let status = work.status();
    let ready = read::is_true_for(&status.conditions, WORK_AVAILABLE, work.generation)
        && !read::is_true(&status.conditions, WORK_PROGRESSING);
    let memory = &mut outcome.memory;
    if !ready || status.resource_status != before.resource_status {
        memory.quiet_since = None;
    }
    let since = *memory.quiet_since.get_or_insert_with(Instant::now);
    let rested = std::mem::replace(&mut memory.resting, ready && since.elapsed() >= quiet);
    if memory.resting {
        memory.subscriptions.clear();
    } else {
        outcome.again |= rested;
    }
}

/// Creates the CRD of records if `error` says that it is gone. Returns whether the status should wait
/// for it, since a failure would count against a rollout.
async fn definition_returns(env: &Env, error: &ApplyError, memory: &mut Memory) -> bool {
    let Some(error) = error.request() else {
        return false;
    };
    let returns = error.to_string().contains("definition is terminating")
        || error.is_missing_route() && applied_work::restore_definition(&env.spoke).await;
    returns
        && memory
            .unrecorded_since
            .get_or_insert_with(Instant::now)
            .elapsed()
            < DEFINITION_TIMEOUT
}

fn await_definition(work: Work, memory: Memory, error: &ApplyError) -> Outcome {
    let mut outcome = Outcome::new(Some(work), memory, ReconcileResult::Pending);
    outcome.requeue.types = true;
    outcome.error = Some(error.to_string());
    outcome
}

/// Handles the deletion of a record whose work still exists. Its objects are released, and the next
/// pass gives them a new record.
async fn release_and_begin_again(
    env: &Env,
    work: Work,
    memory: Memory,
    record: &AppliedManifestWork,
) -> Outcome {
    let progress = deletion::remove_without_work(env, record, None).await;
    let mut outcome = Outcome::new(Some(work), memory, ReconcileResult::Pending);
    outcome.memory.applied.clear();
    outcome.memory.record = None;
    outcome.requeue.pending = true;
    match progress {
        Ok(Progress::Gone) => outcome,
        Ok(Progress::Waits { what, error: None }) => {
            outcome.error = Some(what);
            outcome
        }
        Ok(Progress::Waits {
            error: Some(error), ..
        })
        | Err(error) => outcome.failed(&error, "spoke"),
    }
}

impl Pass<'_> {
    /// Applies the manifests in the order of their stages and kinds; reports in the order of the
    /// spec. One that fails stops only what a hook makes wait for it.
    async fn manifests(
        &mut self,
        parsed: Vec<Result<ParsedManifest, ManifestError>>,
        record: Result<&Record, &ApplyError>,
    ) -> (Vec<ManifestReport>, Vec<Tracked>) {
        let order = self.order(&parsed, record.ok().map(Record::has_objects));
        let owner = record.map(Record::owner);
        let mut failed = None::<usize>;
        let mut parsed: Vec<_> = parsed.into_iter().map(Some).collect();
        let mut reports: Vec<Option<ManifestReport>> = parsed.iter().map(|_| None).collect();
        let mut tracked = Vec::with_capacity(parsed.len());
        for (ordinal, stage) in order {
            let Some(manifest) = parsed[ordinal].take() else {
                continue;
            };
            self.enter(stage, failed.and_then(|at| reports[at].as_ref()));
            let owner = owner.as_ref().map_err(|error| *error);
            let mut object: Object = self.manifest(ordinal, manifest, owner).await;
            if self.extras.dry_run.is_some() {
                let complete = DryRun::complete(self.work.generation, Timestamp::now());
                object.report.derived.get_or_insert_default().push(complete);
            }
            if object.report.applied.is_err() {
                failed.get_or_insert(ordinal);
            }
            tracked.push(object.tracked);
            reports[ordinal] = Some(object.report);
        }
        if let Some(release) = &mut self.memory.ledger.release {
            release.done |= failed.is_none();
        }
        // Drop the state of removed manifests.
        let objects = &self.objects;
        (self.memory.warnings).retain(|object, _| objects.contains_key(object));
        self.memory
            .applied
            .retain(|object, _| objects.contains_key(object));
        if !self.gave_up {
            self.memory
                .subscriptions
                .retain(|object| objects.contains_key(object));
        }
        (reports.into_iter().flatten().collect(), tracked)
    }
}
