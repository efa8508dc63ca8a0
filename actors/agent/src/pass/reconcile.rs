//! One pass over an application: apply, clean up, report.
//!
//! ```text
//! finalizers ─► records ─► release ─► each manifest in turn ─► what has left ─► statuses
//!                                     read, plan, write,        removed, records   one patch each,
//!                                     feedback                  updated            if changed
//! ```
//!
//! Upstream does this in three controllers at two paces. Here one pass does all of it, so that
//! every poll repairs drift, one GET of an object serves both its manifest and its feedback, and
//! the status has one writer. Polls are skipped while the objects stay as a pass has left them.

use std::collections::HashSet;
use std::time::Duration;

use jiff::Timestamp;
use muster_api::conditions as read;
use muster_api::constants::{WORK_APPLIED, WORK_AVAILABLE, WORK_PROGRESSING};
use muster_api::work::{AppliedManifestWork, ManifestResourceMeta, ManifestWorkStatus};
use muster_contract::conditions::notes::{ASSEMBLED, DRIFT_REPAIRED, OBSERVING};
use muster_contract::dry_run::DryRun;
use muster_informers::{ObjectRead, SubscriptionClient};
use muster_work::conditions;
use muster_work::data_kinds::DataKinds;
use muster_work::executor::Rights;
use muster_work::health::observation::Observation;
use muster_work::plan::gate::Limits;
use tokio::time::Instant;
use tracing::warn;

use crate::application::{Application, is_follower};
use crate::apply_error::ApplyError;
use crate::client::applied_work;
use crate::env::Env;
use crate::metrics::ReconcileResult;
use crate::object_key::key_of;
use crate::pass::deletion::{self, RecordRemoval};
use crate::pass::lineage::{self, Hold};
use crate::pass::memory::Memory;
use crate::pass::observation::Observer;
use crate::pass::outcome::Outcome;
use crate::pass::part::{Decoded, Manifests, Part};
use crate::pass::record::{Record, Records};
use crate::pass::state::{Object, Pass, Tally};
use crate::pass::work_status::{self, ManifestReport};
use crate::pass::{confirmation, hooks, manifest, preview, prune, refusals, takeover};
use crate::requeue::RequeueReasons;
use crate::work::Work;

/// How long the CRD of records may take to go and come back before works report a failure.
const DEFINITION_TIMEOUT: Duration = Duration::from_secs(60);
/// The least time between two passes that try to end an observation.
const MIN_DELAY: Duration = Duration::from_millis(500);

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
    if !work.deleting && is_follower(env, &work) {
        return Outcome::new(Some(work), Memory::default(), ReconcileResult::Ok);
    }
    let mut application = Application::of(env, work);
    let memory = memory.for_application(&application);
    let mut outcome = Outcome::new(
        Some(application.first().clone()),
        memory,
        ReconcileResult::Ok,
    );
    if application.first().deleting {
        return Box::pin(deletion::run(env, &application, outcome)).await;
    }
    // The hub refuses the finalizer for an outdated state, so a new work needs no question.
    if application.is_complete && application.first().has_finalizer() {
        let must_wait = confirmation::must_wait(env, application.first(), &mut outcome.memory);
        if Box::pin(must_wait).await {
            outcome.result = ReconcileResult::Pending;
            outcome.requeue.requests = true;
            return outcome;
        }
    }
    for (at, member) in application.members.iter_mut().enumerate() {
        if !member.is_surplus && !member.work.has_finalizer() {
            match env.hub.add_finalizer(&member.work).await {
                Ok(work) => member.work = work,
                Err(error) if error.is_not_found() && at == 0 => {
                    outcome.work = None;
                    return outcome;
                }
                Err(error) => return outcome.failed(&error, "hub"),
            }
            outcome.written(env, at, Ok(Some(member.work.clone())));
        }
    }
    let (first, now) = (application.first(), Timestamp::now());
    if !application.is_complete {
        let compose = |before: &ManifestWorkStatus| {
            let mut status = before.clone();
            let message = "Waiting for all parts of this revision";
            ASSEMBLED.set(&mut status.conditions, message, first.generation, now);
            status
        };
        outcome.written(env, 0, env.hub.patch_status(first, compose).await);
        return outcome;
    }
    match Decoded::all(&application) {
        Ok(mut decoded) => {
            let dry_run = DryRun::of(&decoded[0].spec).filter(|_| !application.is_assembled());
            if let Some(dry_run) = &dry_run {
                decoded[0].spec.clone_from(&dry_run.spec);
            }
            let parts = Part::all(&application, &decoded);
            let job = Job {
                env,
                application: &application,
                parts: &parts,
                purpose,
            };
            Box::pin(job.run(dry_run.as_ref(), informers, outcome)).await
        }
        // Only a new spec helps. The claim stays unsettled: a rejected spec may want any object.
        Err((at, error)) => {
            let (work, error) = (&application.members[at].work, error.to_string());
            let compose = |before: &_| work_status::rejected(before, &error, work.generation, now);
            let written = env.hub.patch_status(work, compose).await;
            outcome.memory.subscriptions.clear();
            (outcome.result, outcome.error) = (ReconcileResult::Failed, Some(error));
            outcome.written(env, at, written);
            outcome
        }
    }
}

/// The pass over an application that has arrived whole.
#[derive(Clone, Copy)]
struct Job<'a> {
    env: &'a Env,
    application: &'a Application,
    parts: &'a [Part<'a>],
    purpose: Purpose,
}

impl Job<'_> {
    async fn run(
        self,
        dry_run: Option<&DryRun>,
        informers: &SubscriptionClient,
        mut outcome: Outcome,
    ) -> Outcome {
        let Self { env, parts, .. } = self;
        let (first, is_assembled) = (&parts[0], self.application.is_assembled());
        let (manifests, memory) = (Manifests::of(parts, is_assembled), &mut outcome.memory);
        let mut tally = Tally::default();
        let records = Records::ensure(
            env,
            parts,
            &manifests.inventories,
            memory,
            &mut tally.requeue,
        );
        let records = match records.await {
            Ok(Err(hold)) => return Box::pin(self.hold(&hold, outcome)).await,
            Ok(Ok(mut records)) => {
                memory.unrecorded_since = None;
                let mut read = records.all.iter().filter_map(Record::read);
                if let Some(record) = read.find(|it| it.metadata.deletion_timestamp.is_some()) {
                    return Box::pin(release_and_begin_again(env, record, outcome)).await;
                }
                // The gate lets a dry run write no object. It also keeps nothing from pass to pass.
                if dry_run.is_some() {
                    records.seal();
                    memory.forget_objects();
                }
                records
            }
            Err(error) if Box::pin(definition_returns(env, &error, memory)).await => {
                (outcome.result, outcome.error) =
                    (ReconcileResult::Pending, Some(error.to_string()));
                outcome.requeue.types = true;
                return outcome;
            }
            Err(error) => {
                tally.stopped = Some(error.to_string());
                tally.failed(&error.into_request());
                Records::default()
            }
        };
        let rights = Rights::of(first.spec.executor.as_ref());
        let kinds = DataKinds::of(&first.spec.manifest_configs);
        (memory.ledger.rights, memory.ledger.kinds) = (rights.clone(), kinds.clone());
        let limits = limits(env, parts, &rights, &kinds, dry_run.is_some());
        let observer = Observer::new(env, parts, Some(informers));
        let mut pass = Pass {
            env,
            parts,
            limits,
            dry_run,
            records,
            memory,
            observer,
            tally,
        };
        if first.work.undoes_takeover() && dry_run.is_none() && pass.tally.stopped.is_none() {
            let result = Box::pin(takeover::undo(&mut pass, &manifests.inventories)).await;
            outcome.requeue = pass.tally.requeue;
            return Box::pin(self.report_undoing(result, outcome)).await;
        }
        if let Err(error) = Box::pin(hooks::begin_release(&mut pass, &manifests)).await {
            pass.tally.failed(&error);
            pass.tally.stopped = Some(error.to_string());
        }
        let Manifests {
            parsed,
            places,
            inventories,
        } = manifests;
        let mut objects = manifest::apply_all(&mut pass, parsed, &places, is_assembled).await;
        refusals::fail_refused(&mut pass, &mut objects);
        let allowed = objects.iter().filter(|it| !it.is_denied);
        let unsettled = unsettled(allowed.map(|it| &it.report));
        for part in parts {
            env.claims.settle(part.work, unsettled.clone());
        }
        if let Err(error) = Box::pin(prune::clean_up(&mut pass, &objects, &inventories)).await {
            pass.tally.requeue.retry(&error);
            outcome.error = Some(format!("failed to record the applied objects: {error}"));
        }
        let stubs = places.iter().filter(|it| is_assembled && it.is_stub);
        let is_read = pass.tally.reads.len() + stubs.count() == objects.len();
        let mut reports = reports_by_part(objects, parts.len());
        if let Some(dry_run) = dry_run {
            Box::pin(preview::try_removals(
                &mut pass,
                &dry_run.removals,
                &mut reports[0],
            ))
            .await;
        }
        let Tally { requeue, reads, .. } = pass.tally;
        outcome.memory.reconciled_generation = Some(first.work.generation);
        outcome.requeue = requeue;
        outcome.has_executor = !rights.is_agent();
        self.report(&reports, &mut outcome).await;
        let reads = is_read.then(|| reads.into_values().collect());
        self.settle(outcome, reads)
    }

    /// Leaves the cluster as it is, and says why.
    async fn hold(self, hold: &Hold, mut outcome: Outcome) -> Outcome {
        let (env, first) = (self.env, &self.parts[0]);
        let (status, reason, message) = hold.condition(first.work);
        let (generation, now) = (Some(first.work.generation), Timestamp::now());
        if read::find(&first.before.conditions, WORK_APPLIED).is_none_or(|it| it.reason != reason) {
            let (cluster, work) = (env.cluster.as_str(), first.work.name.as_str());
            warn!(
                cluster,
                work, reason, "held a work, leaving its objects as they are"
            );
        }
        let applied = conditions::new(WORK_APPLIED, status, reason, message, generation, now);
        let ahead = Box::pin(lineage::objects_ahead(env, self.parts)).await;
        Box::pin(prune::name_leaving(env, &mut outcome.memory.pruning, ahead)).await;
        let pruning = std::mem::take(&mut outcome.memory.pruning);
        let compose = |before: &_| {
            let mut status = work_status::held(before, applied.clone());
            prune::report(&pruning, &mut status, first.work.generation);
            first.work.report_extensions(&mut status, now);
            status
        };
        outcome.written(env, 0, env.hub.patch_status(first.work, compose).await);
        outcome.memory.subscriptions.clear();
        outcome.memory.forget_records();
        outcome.memory.reconciled_generation = None;
        outcome
    }

    /// Writes to each part how far its takeover is undone. No manifest counts as applied afterwards.
    async fn report_undoing(
        self,
        (reason, message): (&'static str, String),
        mut outcome: Outcome,
    ) -> Outcome {
        for (at, member) in self.application.members.iter().enumerate() {
            if member.is_surplus {
                continue;
            }
            let (work, now) = (&member.work, Timestamp::now());
            let (status, generation) = (conditions::Status::False, Some(work.generation));
            let applied = conditions::new(WORK_APPLIED, status, reason, &*message, generation, now);
            let compose = |before: &ManifestWorkStatus| {
                let mut status = work_status::held(before, applied.clone());
                status.resource_status.manifests.clear();
                work.report_extensions(&mut status, now);
                status
            };
            let written = self.env.hub.patch_status(work, compose).await;
            outcome.written(self.env, at, written);
        }
        outcome.memory.subscriptions.clear();
        outcome.memory.forget_records();
        outcome.memory.reconciled_generation = None;
        outcome
    }

    /// Writes the status of each part.
    async fn report(self, reports: &[Vec<ManifestReport>], outcome: &mut Outcome) {
        let mut tried = reports.iter().flatten().filter(|it| !it.is_waiting());
        let failed = tried.find_map(|report| report.applied.as_ref().err());
        outcome.error = outcome.error.take().or(failed.map(ToString::to_string));
        // A workload that is not ready is none of the agent's doing.
        let own = RequeueReasons {
            pods: false,
            ..outcome.requeue
        };
        outcome.result = match (&outcome.error, own == RequeueReasons::default()) {
            (Some(_), _) => ReconcileResult::Failed,
            (None, true) => ReconcileResult::Ok,
            (None, false) => ReconcileResult::Pending,
        };
        let noted = DRIFT_REPAIRED.find(&self.parts[0].before.conditions);
        let is_routine = self.purpose == Purpose::Repair
            && outcome.result == ReconcileResult::Ok
            && noted.map_or("", |it| &it.message) == outcome.memory.last_repair;
        let note = match self
            .application
            .members
            .iter()
            .filter(|it| !it.is_surplus)
            .count()
        {
            _ if !self.application.is_assembled() => String::new(),
            count => format!("Works of this application: {count}"),
        };
        let since = *outcome
            .memory
            .known_since
            .get_or_insert_with(Timestamp::now);
        let observation = |part: &Part<'_>| Observation {
            time: part.work.min_success_time(),
            since,
        };
        for (at, part) in self.parts.iter().enumerate() {
            if self.application.members[at].is_surplus
                || is_routine && read::is_true(&part.before.conditions, WORK_APPLIED)
            {
                continue;
            }
            let Memory {
                parts,
                pruning,
                has_new_pods,
                last_repair,
                ..
            } = &mut outcome.memory;
            let (now, generation) = (Timestamp::now(), part.work.generation);
            let compose = |before: &ManifestWorkStatus| {
                let mut status = work_status::compose(before, &reports[at], generation, now);
                observation(part).note(&before.conditions, &mut status.conditions, generation, now);
                if at == 0 {
                    work_status::note_new_pods(
                        &mut status.conditions,
                        *has_new_pods,
                        generation,
                        now,
                    );
                    DRIFT_REPAIRED.set(&mut status.conditions, last_repair, generation, now);
                    prune::report(pruning, &mut status, generation);
                    ASSEMBLED.set(&mut status.conditions, &note, generation, now);
                }
                part.work.report_extensions(&mut status, now);
                status
            };
            let (hub, refused) = (&self.env.hub, &mut parts[at].refused);
            let written = hub
                .patch_feedback(part.work, part.before, refused, compose)
                .await;
            let after = written.as_ref().ok().and_then(Option::as_ref);
            outcome.memory.note_status(part.work, after);
            outcome.written(self.env, at, written);
        }
        let observed = self.parts.iter().enumerate();
        for (at, part) in observed.filter(|it| !it.1.work.min_success_time().is_zero()) {
            let written = self.written(at, outcome).map(|it| it.status().conditions);
            if let Some(conditions) = written.filter(|it| OBSERVING.find(it).is_some()) {
                let due = observation(part).remaining(&conditions, Timestamp::now());
                let due = due.map(|it| it.max(MIN_DELAY));
                outcome.requeue.due = outcome.requeue.due.into_iter().chain(due).min();
                outcome.memory.is_observing = true;
            }
        }
    }

    /// Returns a work with the status that this pass has written, unless it is surplus.
    fn written(self, at: usize, outcome: &Outcome) -> Option<Work> {
        let work = match at {
            0 => outcome.work.clone(),
            _ => self.env.claims.work(&self.parts[at].work.name),
        };
        work.filter(|_| !self.application.members[at].is_surplus)
    }

    /// Decides whether a work goes on watching and polling. `reads` is set if all objects were read.
    fn settle(self, mut outcome: Outcome, reads: Option<Vec<ObjectRead>>) -> Outcome {
        let settings = self.env.settings();
        if settings.stop_when_ready {
            self.release_watches_when_ready(&mut outcome, settings.poll_interval);
        } else {
            outcome.again |= std::mem::take(&mut outcome.memory.resting);
        }
        if outcome.result == ReconcileResult::Ok
            && outcome.requeue == RequeueReasons::default()
            && !outcome.memory.is_waiting
            && !outcome.memory.is_observing
        {
            outcome.memory.rechecks.end_release();
        }
        let subscriptions = &outcome.memory.subscriptions;
        let needs_polls = outcome.result != ReconcileResult::Ok
            // Authorizers other than RBAC change without an event.
            || outcome.has_executor
            // The end of a fight is no event.
            || outcome.memory.repairs.values().any(|it| it.fight().is_some())
            || subscriptions.is_lagging()
            || settings.stop_when_ready && !subscriptions.is_empty();
        outcome.settled_at = reads.filter(|_| !needs_polls);
        outcome
    }

    /// Releases the watches of an application that has been ready and unchanged for `quiet`, and
    /// restores them when that ends.
    fn release_watches_when_ready(self, outcome: &mut Outcome, quiet: Duration) {
        let (mut ready, mut is_unchanged) = (true, true);
        for (at, part) in self.parts.iter().enumerate() {
            if let Some(work) = self.written(at, outcome) {
                let status = work.status();
                ready &= read::is_true_for(&status.conditions, WORK_AVAILABLE, work.generation)
                    && !read::is_true(&status.conditions, WORK_PROGRESSING);
                is_unchanged &= status.resource_status == part.before.resource_status;
            }
        }
        let memory = &mut outcome.memory;
        if !ready || !is_unchanged {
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
}

pub(super) fn limits<'a>(
    env: &Env,
    parts: &'a [Part<'a>],
    rights: &'a Rights,
    kinds: &'a DataKinds,
    is_dry_run: bool,
) -> Limits<'a> {
    let option = parts[0].spec.delete_option.as_ref();
    let policy = parts[0].work.policy().with_delete_option(option);
    Limits {
        rights,
        policy,
        kinds,
        frozen_until: parts.iter().find_map(|it| env.freezes.end_of(it.work)),
        is_restored: parts.iter().any(|it| it.work.is_restored()),
        is_dry_run,
    }
}

fn reports_by_part(objects: Vec<Object>, parts: usize) -> Vec<Vec<ManifestReport>> {
    let mut reports: Vec<Vec<ManifestReport>> = (0..parts).map(|_| Vec::new()).collect();
    for object in objects {
        reports[object.part].push(object.report);
    }
    reports
}

/// The objects that could not be applied, by any of the manifests.
fn unsettled<'a>(reports: impl Iterator<Item = &'a ManifestReport>) -> Vec<ManifestResourceMeta> {
    let (applied, failed): (Vec<_>, Vec<_>) = reports.partition(|report| report.applied.is_ok());
    let applied: HashSet<String> = applied.iter().map(|report| key_of(&report.meta)).collect();
    let failed = failed.into_iter().map(|report| &report.meta);
    failed
        .filter(|meta| !applied.contains(&key_of(meta)))
        .cloned()
        .collect()
}

/// Creates the CRD of records if `error` says that it is gone. Returns whether the status should wait
/// for it, since a failure would count against a rollout.
async fn definition_returns(env: &Env, error: &ApplyError, memory: &mut Memory) -> bool {
    let Some(error) = error.request() else {
        return false;
    };
    let returns = error.to_string().contains("definition is terminating")
        || error.is_missing_route() && applied_work::restore_definition(&env.writer).await;
    returns
        && memory
            .unrecorded_since
            .get_or_insert_with(Instant::now)
            .elapsed()
            < DEFINITION_TIMEOUT
}

/// Handles the deletion of a record whose work still exists. Its objects are released, and the next
/// pass gives them a new record.
async fn release_and_begin_again(
    env: &Env,
    record: &AppliedManifestWork,
    mut outcome: Outcome,
) -> Outcome {
    let progress = deletion::remove_without_work(env, record, None).await;
    outcome.memory.applied.clear();
    outcome.memory.forget_records();
    outcome.result = ReconcileResult::Pending;
    outcome.requeue.pending = true;
    match progress {
        Ok(RecordRemoval::Gone) => outcome,
        Ok(RecordRemoval::Waits { what, error: None }) => {
            outcome.error = Some(what);
            outcome
        }
        Ok(RecordRemoval::Waits {
            error: Some(error), ..
        })
        | Err(error) => outcome.failed(&error, "spoke"),
    }
}
