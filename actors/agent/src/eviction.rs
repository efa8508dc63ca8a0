//! `Eviction`: handles a record whose work is missing from the hub.
//!
//! The [`ClusterAgent`](crate::ClusterAgent) starts one for each of its AppliedManifestWorks without a
//! work, including those of a previous hub, and stops it if the work returns. It annotates the record,
//! so that `muster kept` lists the objects. Only with a grace period does it go on:
//!
//! ```text
//! no start time ─► note it ─► wait out the grace period ─► delete the record ─► its objects ─► gone
//! ```
//!
//! Differs from upstream, whose grace period is an hour by default.
//!
//! The start time is stored in the record, so neither a restart nor a change to the record resets
//! it. Eviction is postponed while a current work wants one of the objects but does not own it yet.
//! Over a bus, the grace period restarts when a source becomes active, because silence does not
//! mean deletion.

use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, AsyncContext, Context, Handler, Message, MessageResult,
    Supervised, fut::wrap_future,
};
use jiff::{SignedDuration, Timestamp};
use muster_api::work::AppliedManifestWork;
use muster_work::ownership::untracked;
use serde::Serialize;
use tracing::{info, warn};

use crate::AgentSettings;
use crate::client::applied_work;
use crate::client::calls::ApiError;
use crate::client::spoke::Target;
use crate::env::{Env, HubLiveness};
use crate::pass::deletion::{self, RecordRemoval};
use crate::requeue::PENDING;
use crate::workers::Urgency;
use muster_runtime::supervision::{Backoff, BackoffPolicy, Io, IoError, Snapshot, Stop, Timer};

/// Checks the record again after it or the settings changed.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Recheck;

/// The snapshot of an [`Eviction`].
#[derive(Debug, Clone, Serialize)]
pub struct EvictionState {
    /// Name of the record.
    pub record: Arc<str>,
    /// The reason why it is blocked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
}

/// The result of a step.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    /// The record no longer exists.
    Gone,
    /// Nothing is due until the record or the settings change.
    Stays,
    /// The grace period ends after this.
    Due(Duration),
    /// Objects are terminating. Describes the first.
    Pending(String),
}

/// The actor of one record without a work.
#[derive(Debug)]
pub struct Eviction {
    env: Arc<Env>,
    io: Io,
    record: Arc<str>,
    running: bool,
    again: bool,
    timer: Timer,
    requests: Backoff,
    pending: Backoff,
    waits_for: Option<String>,
}

impl Eviction {
    pub(crate) fn new(env: Arc<Env>, io: Io, record: Arc<str>) -> Self {
        Self {
            env,
            io,
            record,
            running: false,
            again: false,
            timer: Timer::default(),
            requests: Backoff::new(BackoffPolicy::REQUEST),
            pending: Backoff::new(PENDING),
            waits_for: None,
        }
    }

    fn run(&mut self, ctx: &mut Context<Self>) {
        if self.running {
            self.again = true;
            return;
        }
        self.timer.cancel(ctx);
        self.running = true;
        let (env, record) = (Arc::clone(&self.env), Arc::clone(&self.record));
        let step = self.io.run(async move {
            let workers = env.workers();
            let _permit = workers.acquire(Urgency::Bulk).await;
            step(&env, &record).await
        });
        ctx.spawn(wrap_future::<_, Self>(step).map(|next, actor, ctx| actor.finished(next, ctx)));
    }

    fn finished(&mut self, next: Result<Result<Next, ApiError>, IoError>, ctx: &mut Context<Self>) {
        self.running = false;
        let mut again = std::mem::take(&mut self.again);
        let (wait, waits_for) = match next {
            Ok(Ok(Next::Gone)) => {
                info!(
                    cluster = self.env.cluster.as_str(), record = %self.record,
                    "evicted AppliedManifestWork"
                );
                again = false;
                (None, None)
            }
            Ok(Ok(Next::Stays)) => (None, None),
            Ok(Ok(Next::Due(left))) => (Some(left), None),
            Ok(Ok(Next::Pending(what))) => (Some(self.pending.failed()), Some(what)),
            Ok(Err(error)) => {
                let pause = self
                    .requests
                    .failed()
                    .max(error.retry_after().unwrap_or_default());
                (Some(pause), Some(error.to_string()))
            }
            Err(error) => (Some(self.requests.failed()), Some(error.to_string())),
        };
        if let Some(waits_for) = &waits_for
            && self.waits_for.as_ref() != Some(waits_for)
        {
            let (cluster, record) = (&self.env.cluster, &self.record);
            warn!(cluster = cluster.as_str(), %record, waits_for, "eviction of an AppliedManifestWork is blocked");
        }
        self.waits_for = waits_for;
        if again {
            self.run(ctx);
        } else if let Some(wait) = wait {
            self.timer.set(ctx, wait, Self::run);
        }
    }
}

/// Takes the next step with a record that has no work.
async fn step(env: &Env, name: &str) -> Result<Next, ApiError> {
    let Some(mut record) = applied_work::get(&env.spoke, name).await? else {
        return Ok(Next::Gone);
    };
    if record.metadata.deletion_timestamp.is_none() {
        if applied_work::other_name(&record, &env.cluster).is_some() {
            return Ok(Next::Stays);
        }
        let has_successor = is_superseded(env, &record).await?;
        let holder = env.claims.hold(applied_work::recorded(&record));
        if has_successor && holder.is_none() {
            return next(deletion::give_up(env, &record).await?);
        }
        let began = applied_work::eviction_start(&record);
        let now = Timestamp::now();
        if env.liveness() != HubLiveness::Unknown && applied_work::missing_since(&record).is_none()
        {
            warn!(
                cluster = env.cluster.as_str(),
                work = record.spec.manifest_work_name,
                objects = describe(&record),
                "work not found on the hub, keeping its objects"
            );
            record = applied_work::set_missing_since(&env.writer, &record, Some(now)).await?;
        }
        match plan_with_liveness(env.liveness(), began, env.settings().eviction_grace, now) {
            Plan::Clear => {
                applied_work::set_eviction_start(&env.writer, &record, None).await?;
                return Ok(Next::Stays);
            }
            Plan::Stays => {
                let awaited = holder.filter(|_| has_successor);
                return Ok(awaited.map_or(Next::Stays, Next::Pending));
            }
            Plan::Begin(due) => {
                warn!(
                    cluster = env.cluster.as_str(),
                    work = record.spec.manifest_work_name,
                    record = name,
                    objects = describe(&record),
                    grace = ?env.settings().eviction_grace,
                    "work not found on the hub, evicting after the grace period"
                );
                applied_work::set_eviction_start(&env.writer, &record, Some(now)).await?;
                return Ok(Next::Due(due));
            }
            Plan::Wait(left) => return Ok(Next::Due(left)),
            Plan::Evict => {}
        }
        if let Some(holder) = holder {
            return Ok(Next::Pending(holder));
        }
    }
    next(deletion::remove_record(env, &record).await?)
}

/// Returns whether the record is from an earlier address of the hub, and the work's present record has
/// all its objects. If the old record stayed, it would keep those objects from ever being deleted.
async fn is_superseded(env: &Env, record: &AppliedManifestWork) -> Result<bool, ApiError> {
    let work = &record.spec.manifest_work_name;
    if record.spec.hub_hash == env.identity.hub_hash || env.claims.work(work).is_none() {
        return Ok(false);
    }
    let name = applied_work::name_of(&env.identity, work);
    let present = applied_work::get(&env.spoke, &name).await?;
    let objects = applied_work::recorded(record);
    Ok(present.is_some_and(|it| untracked(objects, applied_work::recorded(&it)).is_empty()))
}

/// Names the first objects of a record.
fn describe(record: &AppliedManifestWork) -> String {
    const NAMED: usize = 20;
    let objects = applied_work::recorded(record);
    let names = objects
        .iter()
        .take(NAMED)
        .map(|it| Target::from(it).to_string());
    let more = objects.len().checked_sub(NAMED).filter(|more| *more > 0);
    let names: Vec<_> = names.chain(more.map(|it| format!("{it} more"))).collect();
    names.join(", ")
}

fn next(progress: RecordRemoval) -> Result<Next, ApiError> {
    match progress {
        RecordRemoval::Gone => Ok(Next::Gone),
        RecordRemoval::Waits { what, error: None } => Ok(Next::Pending(what)),
        RecordRemoval::Waits {
            error: Some(error), ..
        } => Err(error),
    }
}

/// The next action for a record without a work.
#[derive(Debug, PartialEq, Eq)]
enum Plan {
    Begin(Duration),
    Wait(Duration),
    Evict,
    Clear,
    Stays,
}

fn plan_with_liveness(
    liveness: HubLiveness,
    began: Option<Timestamp>,
    grace: Duration,
    now: Timestamp,
) -> Plan {
    // A start in the future is from a clock that was ahead, and would add its error to the wait.
    let began = began.filter(|began| *began <= now);
    match liveness {
        HubLiveness::Always => plan(began, grace, now),
        // The state of the hub is unknown.
        HubLiveness::Unknown => Plan::Stays,
        // Time without a connection does not count.
        HubLiveness::Since(since) => plan(began.map(|began| began.max(since)), grace, now),
    }
}

fn plan(began: Option<Timestamp>, grace: Duration, now: Timestamp) -> Plan {
    if grace >= AgentSettings::EVICTION_OFF {
        return if began.is_some() {
            Plan::Clear
        } else {
            Plan::Stays
        };
    }
    // The start is truncated to seconds, so add one to never evict early.
    let wait = grace + Duration::from_secs(1);
    let Some(began) = began else {
        return Plan::Begin(wait);
    };
    let end = SignedDuration::try_from(wait)
        .ok()
        .and_then(|wait| began.checked_add(wait).ok())
        .unwrap_or(Timestamp::MAX);
    match Duration::try_from(end.duration_since(now)) {
        Ok(left) if !left.is_zero() => Plan::Wait(left),
        _ => Plan::Evict,
    }
}

impl Actor for Eviction {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.run(ctx);
    }
}

impl Supervised for Eviction {
    fn restarting(&mut self, _: &mut Self::Context) {
        let fresh = Self::new(
            Arc::clone(&self.env),
            self.io.clone(),
            Arc::clone(&self.record),
        );
        *self = fresh;
    }
}

impl Handler<Recheck> for Eviction {
    type Result = ();

    fn handle(&mut self, _: Recheck, ctx: &mut Self::Context) {
        self.run(ctx);
    }
}

impl Handler<Snapshot> for Eviction {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        Snapshot::of(&EvictionState {
            record: Arc::clone(&self.record),
            waits_for: self.waits_for.clone(),
        })
    }
}

impl Handler<Stop> for Eviction {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEVER: Duration = AgentSettings::EVICTION_OFF;

    /// The deadline does not depend on when or how often it is checked.
    #[test]
    fn the_grace_period_ends_when_it_ends() {
        let grace = Duration::from_secs(600);
        let began: Timestamp = "2026-01-01T10:00:00Z".parse().unwrap();
        let after = |seconds: i64| began + SignedDuration::from_secs(seconds);
        let whole = Duration::from_secs(601);
        assert_eq!(plan(None, grace, began), Plan::Begin(whole));
        for seconds in [0_i64, 1, 3] {
            let left = Duration::from_secs(601 - seconds.unsigned_abs());
            assert_eq!(plan(Some(began), grace, after(seconds)), Plan::Wait(left));
        }
        assert_eq!(
            plan(Some(began), grace, after(600)),
            Plan::Wait(Duration::from_secs(1))
        );
        assert_eq!(plan(Some(began), grace, after(601)), Plan::Evict);
        assert_eq!(plan(Some(began), grace, after(100_000)), Plan::Evict);
    }

    #[test]
    fn over_a_bus_the_grace_period_begins_again_with_each_link() {
        let grace = Duration::from_secs(600);
        let began: Timestamp = "2026-01-01T10:00:00Z".parse().unwrap();
        let after = |seconds: i64| began + SignedDuration::from_secs(seconds);
        let at =
            |liveness, seconds| plan_with_liveness(liveness, Some(began), grace, after(seconds));
        assert_eq!(at(HubLiveness::Always, 700), Plan::Evict);
        assert_eq!(at(HubLiveness::Unknown, 100_000), Plan::Stays);
        let left = Duration::from_secs(501);
        assert_eq!(at(HubLiveness::Since(after(600)), 700), Plan::Wait(left));
        assert_eq!(at(HubLiveness::Since(after(600)), 1_201), Plan::Evict);
        assert_eq!(at(HubLiveness::Since(after(-50)), 601), Plan::Evict);
    }

    #[test]
    fn a_start_in_the_future_is_replaced() {
        let (grace, now) = (Duration::from_secs(600), Timestamp::now());
        let ahead = Some(now + SignedDuration::from_hours(24));
        for liveness in [HubLiveness::Always, HubLiveness::Since(now)] {
            let at = |began| plan_with_liveness(liveness, began, grace, now);
            assert_eq!(at(ahead), Plan::Begin(Duration::from_secs(601)));
            assert_eq!(at(Some(now)), Plan::Wait(Duration::from_secs(601)));
        }
    }

    #[test]
    fn a_century_of_grace_disables_eviction() {
        let now = Timestamp::now();
        assert_eq!(plan(None, NEVER, now), Plan::Stays);
        assert_eq!(plan(Some(now), NEVER, now), Plan::Clear);
        assert_eq!(plan(Some(now), Duration::MAX, now), Plan::Clear);
        let almost = Duration::from_secs(NEVER.as_secs() - 1);
        assert!(matches!(plan(Some(now), almost, now), Plan::Wait(_)));
    }
}
