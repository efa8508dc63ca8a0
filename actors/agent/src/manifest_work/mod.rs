//! `ManifestWork`: decides when one work is reconciled and when its observations are reported.
//!
//! Its [`ClusterAgent`](crate::ClusterAgent) starts it, sends it each new state of the work, and
//! stops it when the work is gone. A change starts a pass at once, and changes during a pass lead to
//! exactly one more. Failures are retried. A work is polled, unless the [`ChangeDetector`] finds that
//! its objects are as the last pass has left them.
//!
//! Observations go into the status without a pass. An edited object is compared with its
//! manifest, and a pass follows only if it has drifted.
//!
//! The actor of the first work of a large set applies all its parts. The others only wait for it.
//!
//! After a restart the actor knows only the work. The first pass reads the rest from the spoke.

mod handlers;
mod messages;
mod polling;
mod repairs;
mod state;
#[cfg(test)]
mod tests;
mod timers;

use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorFutureExt, Addr, AsyncContext, Context, Recipient, Supervised, fut::wrap_future,
};
use muster_api::conditions::is_true_for;
use muster_api::constants::WORK_APPLIED;
use muster_informers::{
    ChangeDetector, DetectorClient, ObjectRead, Reads, SubscriptionClient, WatchSupervisor,
};
use muster_runtime::supervision::{Io, IoError, tell};
use serde::Serialize;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tracing::{info, warn};

pub use self::messages::{ExecutorUsed, PartChanged, RecordSeen, SettingsChanged, WorkChanged};
use self::polling::Polling;
use self::repairs::{Change, RepairPace};
use self::state::{Action, Event, State};
use self::timers::{TimerKind, Timers};
use crate::cache::preload;
use crate::env::Env;
use crate::metrics::{self, ReconcileResult};
use crate::observe::{Pace, PendingObservations};
use crate::pass::memory::Memory;
use crate::pass::outcome::Outcome;
use crate::pass::reconcile::{Purpose, reconcile};
use crate::pass::report::report;
use crate::requeue::{RequeueBackoff, RequeueReasons};
use crate::work::Work;
use crate::workers::Urgency;

/// The snapshot of a [`ManifestWork`].
#[derive(Debug, Clone, Serialize)]
pub struct ManifestWorkState {
    /// The latest known generation.
    pub generation: i64,
    /// Whether the work is being deleted.
    pub deleting: bool,
    /// Whether a pass is in progress.
    pub running: bool,
    /// The number of finished passes.
    pub passes: u64,
    /// Whether a poll is scheduled. None is while the objects are unchanged.
    pub polling: bool,
    /// The result of the last pass.
    pub last_result: Option<&'static str>,
    /// The error of the last pass.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
}

/// The actors that follow the objects on a cluster.
#[derive(Debug, Clone)]
pub(crate) struct Observers {
    pub(crate) supervisor: Addr<WatchSupervisor>,
    pub(crate) detector: Addr<ChangeDetector>,
}

/// The actor of one work on one cluster.
#[derive(Debug)]
pub struct ManifestWork {
    env: Arc<Env>,
    io: Io,
    owner: Recipient<ExecutorUsed>,
    observers: Observers,
    /// Created for the first pass, since it needs this actor's address.
    informers: Option<SubscriptionClient>,
    /// Created when the work first settles.
    detector: Option<DetectorClient>,
    state: State,
    /// The newest known state of the work.
    work: Work,
    /// Moves into each pass or report and returns with its outcome.
    memory: Memory,
    /// The version of the record according to its watch.
    record: RecordSeen,
    /// That version when the last pass started.
    record_at_start: RecordSeen,
    /// Whether the owner has received [`ExecutorUsed`].
    has_executor: bool,
    observations: PendingObservations,
    /// Whether the next report reads the workloads that wait for their pods.
    is_recheck_due: bool,
    timers: Timers,
    polling: Polling,
    /// The purpose of the next pass.
    purpose: Purpose,
    /// The change that the next pass has to look at.
    change: Option<Change>,
    /// Dropping it lets a pass that waits for a worker go first.
    hurry: Option<oneshot::Sender<()>>,
    /// Set while stopping; dropped once the final report is done.
    flushed: Option<oneshot::Sender<()>>,
    pace: Pace,
    repairs: RepairPace,
    backoff: RequeueBackoff,
    passes: u64,
    last_result: Option<ReconcileResult>,
    last_error: Option<String>,
}

impl ManifestWork {
    pub(crate) fn new(
        env: Arc<Env>,
        io: Io,
        work: Work,
        owner: Recipient<ExecutorUsed>,
        observers: Observers,
    ) -> Self {
        Self {
            polling: Polling::new(&env.settings()),
            env,
            io,
            owner,
            observers,
            informers: None,
            detector: None,
            state: State::Idle,
            work,
            memory: Memory::default(),
            record: RecordSeen(None),
            record_at_start: RecordSeen(None),
            has_executor: false,
            observations: PendingObservations::default(),
            is_recheck_due: false,
            timers: Timers::default(),
            purpose: Purpose::Reconcile,
            change: None,
            hurry: None,
            flushed: None,
            pace: Pace::default(),
            repairs: RepairPace::new(),
            backoff: RequeueBackoff::new(),
            passes: 0,
            last_result: None,
            last_error: None,
        }
    }

    fn dispatch(&mut self, event: Event, ctx: &mut Context<Self>) {
        let (state, action) = self.state.step(event);
        self.state = state;
        match action {
            Some(Action::StartPass) => self.start_pass(ctx),
            Some(Action::SchedulePass) => {
                self.arm(TimerKind::Requeue, self.env.settings().coalesce, ctx);
            }
            Some(Action::StartReport) => self.start_report(ctx),
            Some(Action::Exit) => self.flushed = None,
            None => {}
        }
    }

    /// Stores a new state of the work. Returns whether it needs a pass.
    fn update_work(&mut self, work: Work) -> bool {
        if work.is_older_than(&self.work) {
            return false;
        }
        let needs_pass = self.work.needs_pass(&work);
        self.work = work;
        self.env.claims.seen(&self.work);
        if needs_pass {
            self.backoff = RequeueBackoff::new();
        }
        needs_pass
    }

    fn start_pass(&mut self, ctx: &mut Context<Self>) {
        self.timers.cancel(TimerKind::Requeue, ctx);
        self.timers.cancel(TimerKind::Repair, ctx);
        self.timers.cancel(TimerKind::Drift, ctx);
        self.observations.forget_edits();
        let purpose = std::mem::replace(&mut self.purpose, Purpose::Reconcile);
        self.polling.pass_started(purpose == Purpose::Reconcile);
        self.resume_polling(ctx);
        let thaw = self.env.freezes.end_of(&self.work);
        let thaw = thaw.map(|end| end.duration_since(jiff::Timestamp::now()));
        if let Some(delay) = thaw.filter(jiff::SignedDuration::is_positive) {
            self.arm(TimerKind::Thaw, delay.unsigned_abs(), ctx);
        }
        self.record_at_start = self.record;
        let started = match self.passes {
            0 if self.env.preload.started.elapsed() < preload::LIFETIME => self.env.preload.started,
            _ => Instant::now(),
        };
        let (hurry, hurried) = oneshot::channel();
        self.hurry = Some(hurry);
        let (change, queued) = (self.change.take(), Instant::now());
        let env = Arc::clone(&self.env);
        let work = self.work.clone();
        let memory = std::mem::take(&mut self.memory);
        let connect = || SubscriptionClient::new(self.observers.supervisor.clone(), ctx.address());
        let informers = self.informers.get_or_insert_with(connect).clone();
        let pass = self.io.run(async move {
            let workers = env.workers();
            let _permits = tokio::select! {
                biased;
                permits = workers.acquire(urgency(&work, &memory, change.is_some())) => permits,
                _ = hurried => workers.acquire(Urgency::Repair).await,
            };
            let begin = Instant::now();
            // Boxed only now, because all works may be waiting for a permit at once.
            let outcome = Box::pin(reconcile(&env, work, memory, &informers, purpose)).await;
            metrics::reconciled(outcome.result, begin.elapsed());
            outcome
        });
        ctx.spawn(
            wrap_future::<_, Self>(pass).map(move |outcome, actor, ctx| {
                if let (Some(change), Ok(outcome)) = (change, &outcome) {
                    actor
                        .repairs
                        .passed(change, outcome.memory.has_repaired_since(queued));
                }
                actor.pass_finished(outcome, started, ctx);
            }),
        );
    }

    fn pass_finished(
        &mut self,
        outcome: Result<Outcome, IoError>,
        started: Instant,
        ctx: &mut Context<Self>,
    ) {
        let again = outcome.as_ref().is_ok_and(|outcome| outcome.again);
        self.passes += 1;
        self.hurry = None;
        let requeue = match outcome {
            Ok(mut outcome) => {
                let (objects, written) = (outcome.settled_at.take(), outcome.work.clone());
                let requeue = self.settle(outcome);
                if let Some((objects, written)) = objects.zip(written) {
                    // Another writer may have changed the status since the pass did.
                    if !self.work.has_status_of(&written) {
                        self.polling.require();
                    }
                    self.track(objects, started, ctx);
                }
                requeue
            }
            Err(error) => {
                let (cluster, work) = (&self.env.cluster, &self.work.name);
                warn!(cluster = cluster.as_str(), %work, %error, "reconcile ended early, retrying");
                metrics::reconciled(ReconcileResult::Panicked, Duration::ZERO);
                self.last_result = Some(ReconcileResult::Panicked);
                self.last_error = Some(error.to_string());
                RequeueReasons {
                    requests: true,
                    ..RequeueReasons::default()
                }
            }
        };
        self.observations.accept(&mut self.memory.subscriptions);
        self.memory.subscriptions.report_missed_changes();
        if let Some(delay) = self.backoff.delay(requeue) {
            self.arm(TimerKind::Requeue, delay, ctx);
        }
        if again {
            self.dispatch(Event::PassRequested, ctx);
        }
        self.finish(ctx);
    }

    /// Asks the detector whether polls can be skipped.
    fn track(&mut self, objects: Vec<ObjectRead>, started: Instant, ctx: &Context<Self>) {
        let connect =
            || DetectorClient::new(self.observers.detector.clone(), ctx.address().recipient());
        self.detector.get_or_insert_with(connect).track(Reads {
            serial: self.polling.serial(),
            started,
            objects,
        });
    }

    /// Ends a pass or report, and handles whatever arrived in the meantime.
    fn finish(&mut self, ctx: &mut Context<Self>) {
        if self.record_has_moved() {
            self.dispatch(Event::PassRequested, ctx);
        }
        self.dispatch(Event::Finished, ctx);
        self.schedule_report(ctx);
        self.schedule_recheck(ctx);
    }

    fn schedule_recheck(&mut self, ctx: &mut Context<Self>) {
        if self.state != State::Idle {
            return;
        }
        if self.memory.rechecks.is_empty() {
            self.backoff.rechecks.succeeded();
            self.timers.cancel(TimerKind::Recheck, ctx);
        } else if !self.timers.is_set(TimerKind::Recheck) {
            let delay = self.backoff.rechecks.failed();
            self.arm(TimerKind::Recheck, delay, ctx);
        }
    }

    fn schedule_report(&mut self, ctx: &mut Context<Self>) {
        if self.state != State::Idle {
            return;
        }
        self.observations.accept(&mut self.memory.subscriptions);
        if self.observations.has_changes() && !self.timers.is_set(TimerKind::Report) {
            let delay = self.pace.pause();
            self.arm(TimerKind::Report, delay, ctx);
        }
    }

    fn start_report(&mut self, ctx: &mut Context<Self>) {
        let mut changes = self.observations.take(&mut self.memory.subscriptions);
        let is_due = std::mem::take(&mut self.is_recheck_due) && !self.memory.rechecks.is_empty();
        // After a failure, any edit may be the remedy.
        if changes.needs_pass || self.last_result != Some(ReconcileResult::Ok) {
            changes.needs_pass |= !std::mem::take(&mut changes.edited).is_empty();
        }
        let change = if changes.any_gone {
            Change::Deletion
        } else {
            Change::Edit
        };
        if self.work.deleting {
            // The deletion may be waiting for one of these objects.
            if changes.any_gone && self.timers.is_set(TimerKind::Requeue) {
                self.schedule_repair(change, ctx);
            }
        } else if !self.memory.is_of(&self.work) {
            self.dispatch(Event::PassRequested, ctx);
        } else if is_due || !changes.reportable.is_empty() || !changes.edited.is_empty() {
            let (env, work) = (Arc::clone(&self.env), self.work.clone());
            // A report that only reads is not free either.
            let is_free = changes.edited.is_empty() && !is_due;
            let version = is_free.then(|| Arc::clone(&work.resource_version));
            let memory = std::mem::take(&mut self.memory);
            let task = async move {
                report(
                    &env,
                    work,
                    memory,
                    &changes.reportable,
                    &changes.edited,
                    is_due,
                )
                .await
            };
            let task = wrap_future::<_, Self>(self.io.run(task));
            ctx.spawn(task.map(move |outcome, actor, ctx| {
                if changes.needs_pass || outcome.as_ref().is_ok_and(|outcome| outcome.again) {
                    actor.schedule_repair(change, ctx);
                }
                actor.report_finished(outcome, version.as_deref(), ctx);
            }));
            return;
        } else if changes.needs_pass {
            self.schedule_repair(change, ctx);
        }
        self.dispatch(Event::NothingToReport, ctx);
    }

    fn report_finished(
        &mut self,
        outcome: Result<Outcome, IoError>,
        version_before: Option<&str>,
        ctx: &mut Context<Self>,
    ) {
        let error = match outcome {
            Ok(outcome) => {
                self.memory = outcome.memory;
                let version = outcome.work.as_ref().map(|work| &*work.resource_version);
                if outcome.error.is_none() {
                    if version_before.is_some() && version == version_before {
                        self.pace.refund();
                    }
                    self.take_written(outcome.work);
                }
                outcome.error
            }
            Err(error) => Some(error.to_string()),
        };
        if let Some(error) = error {
            let (cluster, work) = (&self.env.cluster, &self.work.name);
            warn!(cluster = cluster.as_str(), %work, error, "failed to report watched values, retrying");
            // A pass reads the values again.
            let delay = self.backoff.requests.failed();
            self.arm(TimerKind::Requeue, delay, ctx);
        }
        self.finish(ctx);
    }

    /// Schedules a pass to correct drift, unless one is already due.
    fn schedule_repair(&mut self, change: Change, ctx: &mut Context<Self>) {
        let is_due = self.timers.is_set(TimerKind::Repair) && self.change >= Some(change);
        if self.state == (State::Reporting { requeued: false }) && !is_due {
            self.change = self.change.max(Some(change));
            self.arm(TimerKind::Repair, self.repairs.delay(change), ctx);
        }
    }

    /// Returns whether others have changed the record since the last pass. Earlier changes do not
    /// count, because a failed pass already has its backoff.
    fn record_has_moved(&self) -> bool {
        let RecordSeen(seen) = self.record;
        let known = self.memory.record();
        seen != self.record_at_start.0
            && known.is_some_and(|known| seen.is_some_and(|seen| seen > known.version))
    }

    fn settle(&mut self, outcome: Outcome) -> RequeueReasons {
        self.log(&outcome);
        if outcome.has_executor && !self.has_executor {
            // If the owner's mailbox is full, the next pass retries.
            self.has_executor = tell(&self.owner, ExecutorUsed).is_ok();
        }
        self.memory = outcome.memory;
        self.last_result = Some(outcome.result);
        self.last_error = outcome.error;
        self.take_written(outcome.work);
        outcome.requeue
    }

    /// Adopts the result of a write without waiting for the watch.
    fn take_written(&mut self, work: Option<Work>) {
        if let Some(work) = work
            && !work.is_older_than(&self.work)
            && !self.work.needs_pass(&work)
        {
            self.work = work;
        }
    }

    /// Logs each error once, not on every retry.
    fn log(&self, outcome: &Outcome) {
        let (cluster, work) = (&self.env.cluster, &self.work.name);
        match &outcome.error {
            Some(error) if self.last_error.as_ref() != Some(error) => {
                if self.work.deleting && outcome.result == ReconcileResult::Pending {
                    info!(cluster = cluster.as_str(), %work, object = error, "waiting for a deletion");
                } else {
                    warn!(cluster = cluster.as_str(), %work, error, "reconcile failed, retrying");
                }
            }
            None if self.last_error.is_some() => {
                info!(cluster = cluster.as_str(), %work, "work reconciled");
            }
            Some(_) | None => {}
        }
    }

    /// Restarts a timer. Without a delay, it fires directly.
    fn arm(&mut self, timer: TimerKind, delay: Duration, ctx: &mut Context<Self>) {
        self.timers.cancel(timer, ctx);
        if delay.is_zero() {
            return self.fire(timer, ctx);
        }
        self.timers
            .set(timer, ctx, delay, move |actor, ctx| actor.fire(timer, ctx));
    }

    fn fire(&mut self, timer: TimerKind, ctx: &mut Context<Self>) {
        match timer {
            TimerKind::Requeue | TimerKind::Repair | TimerKind::Thaw => {
                self.dispatch(Event::PassRequested, ctx);
            }
            TimerKind::Report | TimerKind::Recheck => {
                let rest = self.memory.status_rest.remaining();
                if rest.is_zero() {
                    self.is_recheck_due |= matches!(timer, TimerKind::Recheck);
                    self.dispatch(Event::ReportDue, ctx);
                } else {
                    self.arm(timer, rest, ctx);
                }
            }
            TimerKind::Poll => self.poll(Event::PollDue, ctx),
            TimerKind::Drift => {
                // A pass takes the place of one that is scheduled, and of pending observations.
                if self.state == State::Idle
                    && !self.timers.is_set(TimerKind::Requeue)
                    && self.memory.subscriptions.is_empty()
                {
                    self.purpose = Purpose::Repair;
                }
                self.dispatch(Event::PassRequested, ctx);
            }
        }
    }

    /// Dispatches the event of a poll, and schedules the next poll.
    fn poll(&mut self, event: Event, ctx: &mut Context<Self>) {
        self.polling.polled(&self.env.settings());
        self.timers.cancel(TimerKind::Poll, ctx);
        self.resume_polling(ctx);
        self.dispatch(event, ctx);
    }

    fn resume_polling(&mut self, ctx: &mut Context<Self>) {
        if !self.timers.is_set(TimerKind::Poll) {
            let delay = self.polling.next(&self.env.settings()) - Instant::now();
            // Without a delay, it would fire in the middle of the caller.
            self.arm(TimerKind::Poll, delay.max(Duration::from_millis(1)), ctx);
        }
    }

    /// Polls for a known change, as soon as the budget allows.
    fn poll_early(&mut self, ctx: &mut Context<Self>) {
        self.polling.require();
        // A report would swallow the poll.
        let is_idle = self.state == State::Idle;
        match is_idle.then(|| self.polling.hasten(&self.env.settings())) {
            Some(Some(delay)) => self.arm(TimerKind::Poll, delay, ctx),
            _ => self.resume_polling(ctx),
        }
    }

    /// Makes sure that the next poll takes place.
    fn require_poll(&mut self, ctx: &mut Context<Self>) {
        self.polling.require();
        self.resume_polling(ctx);
    }
}

fn urgency(work: &Work, memory: &Memory, has_drifted: bool) -> Urgency {
    let is_applied = || is_true_for(&work.status().conditions, WORK_APPLIED, work.generation);
    if has_drifted || work.deleting {
        Urgency::Repair
    } else if memory.is_of(work) || is_applied() {
        Urgency::Bulk
    } else {
        Urgency::Spec
    }
}

impl Actor for ManifestWork {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        // The default mailbox of 16 is enough, because senders coalesce and retry refused messages.
        self.dispatch(Event::PassRequested, ctx);
    }
}

impl Supervised for ManifestWork {
    fn restarting(&mut self, _: &mut Self::Context) {
        let (env, io) = (Arc::clone(&self.env), self.io.clone());
        let (owner, observers) = (self.owner.clone(), self.observers.clone());
        *self = Self::new(env, io, self.work.clone(), owner, observers);
    }
}
