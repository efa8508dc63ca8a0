//! `WatchSupervisor`: owns the subscriptions of a cluster and runs the informers that serve them.
//!
//! It computes a watch plan ([`muster_watchrules::watch_plan`]) and opens, replaces and closes informers
//! to match. At most `watch.max_watches` watches are ever open, because a slot is only reused
//! after its request has been dropped.
//!
//! - A replacement syncs before the old informer closes. A list needs no slot, so at the limit the
//!   replacement lists first, and watches from that version once it gets the old informer's slot.
//! - A refused watch is closed and retried with backoff. Narrower watches are tried in the meantime.
//!   When one recovers, the other refused watches of its type are retried at once.
//! - An informer is replaced if it missed a change, or if an area in its scope needs a list.
//! - Free slots are lent to the [`ChangeDetector`](crate::ChangeDetector), and recalled as soon as
//!   the plan needs them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, AsyncContext, Context, Handler, MessageResult,
    ResponseActFuture, Supervised, fut::wrap_future,
};
use futures::future::join_all;
use kube::Client;
use muster_api::ClusterName;
use muster_runtime::supervision::{Health, Io, Registry, Snapshot, Stop, Timer, stop};
use muster_watchrules::watch_plan::{WatchKey, WatchLimits, WatchPlan, plan};
use serde::Serialize;
use tokio::time::Instant;
use tracing::{info, warn};

use super::informer_state::Event as InformerEvent;
use super::loans::{Loan, Loans};
use super::messages::{
    Borrow, ChangeLimits, ChangeMissed, RestartInformers, RestartScope, Subscribe, Unsubscribe,
};
use super::notifier::{CoverageNotifier, WatchCoverage};
use super::pool::{Informer, Pool};
use super::refusals::Refusals;
use super::registry::SubscriptionRegistry;
use super::state::{Action, Event, State};
use crate::area::SetAreas;
use crate::batches::RESEND_DELAY;
use crate::coverage::{Coverage, Denial, Unwatched};
use crate::informer::{
    CLOSE_DELAY, GetScope, InformerDeps, ScopeDelta, ScopeSnapshot, Slot, Status, StatusChanged,
    WatchedResource,
};
use crate::metrics;

/// How long to collect subscription changes before planning. A work subscribes to its objects one
/// at a time.
const COLLECT_INTERVAL: Duration = Duration::from_millis(10);

/// How long an informer may take to stop. It only has to drop a request.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Each informer has at most two messages in flight, and each running pass has one.
const MAILBOX_CAPACITY: usize = 256;

/// A snapshot of a [`WatchSupervisor`].
#[derive(Debug, Clone, Serialize)]
pub struct WatchSupervisorState {
    /// The watch limit.
    pub max_watches: usize,
    /// Informers that hold a slot, including those that are closing.
    pub open: usize,
    /// Informers that have synced and have an open request.
    pub connected: usize,
    /// Slots that are lent to metadata watches of polled objects.
    pub lent: usize,
    /// Watches waiting for a slot, next in line first.
    pub waiting: Vec<String>,
    /// Refused watches, with the API server's message.
    pub refused: BTreeMap<String, String>,
    /// How often all informers were restarted.
    pub generation: u64,
}

/// The actor that owns the subscriptions and informers of one cluster.
#[derive(Debug)]
pub struct WatchSupervisor {
    deps: InformerDeps,
    actors: Registry,
    limits: WatchLimits,
    state: State,
    pub(super) subscriptions: SubscriptionRegistry,
    plan: WatchPlan,
    pub(super) pool: Pool,
    loans: Loans,
    refusals: Refusals,
    notifier: CoverageNotifier,
    generation: u64,
    retry_timer: Timer,
    resend_timer: Timer,
}

impl WatchSupervisor {
    /// Creates the supervisor of `cluster`, with no subscriptions.
    pub fn new(
        cluster: impl Into<ClusterName>,
        client: Client,
        limits: WatchLimits,
        io: Io,
        registry: Registry,
        health: Health,
    ) -> Self {
        Self {
            deps: InformerDeps {
                cluster: cluster.into(),
                client,
                io,
                health,
                failures: Arc::default(),
            },
            actors: registry,
            limits,
            state: State::Planned,
            subscriptions: SubscriptionRegistry::default(),
            plan: WatchPlan::default(),
            pool: Pool::default(),
            loans: Loans::default(),
            refusals: Refusals::default(),
            notifier: CoverageNotifier::new(),
            generation: 0,
            retry_timer: Timer::default(),
            resend_timer: Timer::default(),
        }
    }

    fn dispatch(&mut self, event: Event, ctx: &mut Context<Self>) {
        let (state, action) = self.state.step(event);
        self.state = state;
        match action {
            Some(Action::StartCollectTimer) => {
                ctx.run_later(COLLECT_INTERVAL, |actor, ctx| {
                    actor.dispatch(Event::CollectTimerFired, ctx);
                });
            }
            Some(Action::Replan) => self.replan(ctx),
            Some(Action::Converge) => self.converge(ctx),
            Some(Action::Publish) => self.publish(ctx),
            None => {}
        }
    }

    fn replan(&mut self, ctx: &mut Context<Self>) {
        self.pool.iter_mut().for_each(Informer::flush_unsubscribed);
        // If a type gets a subscriber again later, its watch is tried without delay.
        self.refusals
            .retain_types(|resource| self.subscriptions.has_type(resource));
        let now = Instant::now();
        let refused = |key: &WatchKey| self.refusals.is_backing_off(key, now);
        let open = self.pool.active().map(|informer| informer.key.clone());
        let demands = self.subscriptions.demands(self.limits.widen_after, refused);
        self.plan = plan(&demands, self.limits, &open.collect(), refused);
        self.converge(ctx);

        match self.refusals.next_retry(now) {
            Some(at) => self.retry_timer.set(ctx, at - now, |actor, ctx| {
                actor.dispatch(Event::PlanInvalidated, ctx);
            }),
            None => self.retry_timer.cancel(ctx),
        }
    }

    fn converge(&mut self, ctx: &mut Context<Self>) {
        let is_refused = |key: &WatchKey| self.refusals.get(key).is_some();
        let limit = self.limits.max_watches;
        let loans = (self.loans.len(), self.loans.recall_beyond(self.lendable()));
        let steps = self
            .pool
            .steps_toward(&self.plan.watches, limit, loans, is_refused);
        for id in steps.close {
            self.close(id, ctx);
        }
        for key in steps.open {
            let id = self.open(key, ctx);
            self.pool.grant(id);
        }
        for key in steps.list {
            self.open(key, ctx);
        }
        for id in steps.grant {
            self.pool.grant(id);
        }
        for key in steps.postpone {
            self.refusals.postpone(&key);
        }
        self.publish(ctx);
    }

    /// Returns how many slots may be lent in total.
    fn lendable(&self) -> usize {
        let needed = self.pool.slots_for(&self.plan.watches);
        let free = self.limits.max_watches.saturating_sub(needed);
        free.min(self.limits.max_poll_watches)
    }

    /// Frees the slot of a loan once its request has been dropped.
    fn await_return(&self, id: u64, ctx: &mut Context<Self>) {
        let returned = self.loans.returned(id);
        let closed = wrap_future::<_, Self>(async move {
            returned.await;
            tokio::time::sleep(CLOSE_DELAY).await;
        });
        ctx.spawn(closed.map(move |(), actor, ctx| {
            actor.loans.remove(id);
            actor.dispatch(Event::PoolChanged, ctx);
        }));
    }

    /// Starts an informer without a slot, and returns its ID.
    fn open(&mut self, key: WatchKey, ctx: &Context<Self>) -> u64 {
        metrics::opened();
        self.pool.add(|id| {
            let (slot, handle) = Slot::new();
            let actor = WatchedResource::new(
                self.deps.clone(),
                id,
                key.clone(),
                slot,
                ctx.address().recipient(),
                ctx.address().recipient(),
                self.refusals.get(&key).is_some_and(|it| it.after_list),
            );
            let name = format!("{} {key}", self.deps.cluster);
            let addr = self.actors.start("WatchedResource", name, actor);
            Informer::new(key, addr, handle)
        })
    }

    /// Stops an informer, and frees its slot once its request has been dropped.
    fn close(&mut self, id: u64, ctx: &mut Context<Self>) {
        let Some(informer) = self.pool.get_mut(id) else {
            return;
        };
        informer.step(InformerEvent::Close);
        let (addr, released) = (informer.addr.clone(), informer.slot.released());
        let closed = wrap_future::<_, Self>(async move {
            let in_time = stop(&addr, STOP_TIMEOUT).await;
            drop(addr);
            released.await;
            tokio::time::sleep(CLOSE_DELAY).await;
            in_time
        });
        ctx.spawn(closed.map(move |in_time, actor, ctx| {
            if let Some(informer) = actor.pool.remove(id)
                && !in_time
            {
                let cluster = &actor.deps.cluster;
                warn!(cluster = cluster.as_str(), watch = %informer.key, "watch did not stop in time");
            }
            actor.dispatch(Event::PoolChanged, ctx);
        }));
    }

    fn publish(&mut self, ctx: &mut Context<Self>) {
        let refused = self.refusals.iter().map(|(key, refusal)| {
            let reason = Unwatched::Refused(refusal.denial, Arc::clone(&refusal.message));
            (key, Coverage::Polled(reason))
        });
        let full = Coverage::Polled(Unwatched::Full(self.limits.max_watches));
        let waiting = self.plan.waiting.iter().map(|key| (key, full.clone()));
        metrics::state(
            &self.deps.cluster,
            self.pool.connected(),
            self.limits.max_watches,
            waiting.len(),
            refused.len(),
        );
        metrics::lent(&self.deps.cluster, self.loans.len());
        // Later entries override earlier ones.
        let watches = refused.chain(waiting).chain(self.pool.coverage());
        let watches = watches.map(|(key, coverage)| (key.clone(), coverage));
        self.notifier
            .update(WatchCoverage(watches.collect()), &self.subscriptions);
        self.schedule_resend(ctx);
    }

    /// Checks the watches periodically while any is failing. Otherwise waits for a failure, so that
    /// an idle agent does not wake up.
    fn check_health(&mut self, ctx: &mut Context<Self>) {
        if self.pool.check_health(&self.deps) {
            self.dispatch(Event::HealthChanged, ctx);
        }
        let failures = Arc::clone(&self.deps.failures);
        let is_failing = self.pool.was_failing();
        let due = wrap_future::<_, Self>(async move {
            if !is_failing {
                failures.notified().await;
            }
            tokio::time::sleep(HEALTH_CHECK_INTERVAL).await;
        });
        ctx.spawn(due.map(|(), actor, ctx| actor.check_health(ctx)));
    }

    fn schedule_resend(&mut self, ctx: &mut Context<Self>) {
        if !self.resend_timer.is_set() && self.notifier.has_refused() {
            self.resend_timer.set(ctx, RESEND_DELAY, |actor, ctx| {
                actor.notifier.resend(&actor.subscriptions);
                actor.schedule_resend(ctx);
            });
        }
    }

    fn synced(&mut self, id: u64, ctx: &mut Context<Self>) {
        let Some(informer) = self.pool.get_mut(id) else {
            return;
        };
        informer.step(InformerEvent::Synced);
        if let Some(recovered) = self.refusals.remove(&informer.key) {
            let cluster = &self.deps.cluster;
            info!(cluster = cluster.as_str(), watch = %informer.key, "refused watch recovered");
            // Wake the others only once, or a partial grant would retry every watch that is still
            // refused for each one that recovers.
            if !recovered.woken {
                self.refusals.wake(&informer.key.resource);
                self.dispatch(Event::PlanInvalidated, ctx);
                return;
            }
        }
        self.dispatch(Event::PoolChanged, ctx);
    }

    fn refused(&mut self, id: u64, denial: Denial, error: &str, ctx: &mut Context<Self>) {
        let informer = self.pool.get_mut(id);
        let Some(Informer { key, state, .. }) = informer.filter(|it| !it.state.is_closing()) else {
            return;
        };
        if self.refusals.get(key).is_none() {
            let cluster = &self.deps.cluster;
            warn!(cluster = cluster.as_str(), watch = %key, ?denial, error, "watch refused, polling instead");
        }
        self.refusals
            .record(key, denial, error.into(), state.has_synced());
        self.close(id, ctx);
        self.dispatch(Event::PlanInvalidated, ctx);
    }

    fn restart(&mut self, scope: RestartScope, ctx: &mut Context<Self>) {
        let cluster = &self.deps.cluster;
        match scope {
            RestartScope::All => {
                self.generation += 1;
                let watches = self.pool.replace(|_| true);
                info!(cluster = cluster.as_str(), watches, "restarting watches");
            }
            RestartScope::Areas => {
                let serves_area = |key: &WatchKey| !self.subscriptions.areas_in(key).is_empty();
                let watches = self.pool.replace(serves_area);
                info!(
                    cluster = cluster.as_str(),
                    watches, "restarting rule watches"
                );
            }
        }
        metrics::restarted();
        self.dispatch(Event::PlanInvalidated, ctx);
    }
}

impl Actor for WatchSupervisor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
        // A restart cancels the futures that were waiting for these.
        for id in self.pool.closing() {
            self.close(id, ctx);
        }
        for id in self.loans.ids() {
            self.await_return(id, ctx);
        }
        self.check_health(ctx);
        self.dispatch(Event::PlanInvalidated, ctx);
    }
}

impl Supervised for WatchSupervisor {
    fn restarting(&mut self, _: &mut Self::Context) {
        // Subscriptions and informers survive a restart. Timers do not.
        self.state = State::Planned;
    }
}

impl Handler<Subscribe> for WatchSupervisor {
    type Result = MessageResult<Subscribe>;

    fn handle(&mut self, Subscribe(new): Subscribe, ctx: &mut Self::Context) -> Self::Result {
        for informer in self.pool.covering(&new.path) {
            informer.send(ScopeDelta::Subscribed(Arc::clone(&new)));
        }
        let coverage = self.notifier.coverage_of(&new.path);
        self.subscriptions.insert(new);
        self.dispatch(Event::SubscriptionsChanged, ctx);
        MessageResult(coverage)
    }
}

impl Handler<Unsubscribe> for WatchSupervisor {
    type Result = ();

    fn handle(&mut self, Unsubscribe(ended): Unsubscribe, ctx: &mut Self::Context) {
        self.subscriptions.remove(&ended);
        self.notifier.forget(&ended);
        for informer in self.pool.covering(&ended.path) {
            informer.unsubscribe(Arc::clone(&ended));
        }
        self.dispatch(Event::SubscriptionsChanged, ctx);
    }
}

impl Handler<Borrow> for WatchSupervisor {
    type Result = Option<Loan>;

    fn handle(&mut self, _: Borrow, ctx: &mut Self::Context) -> Self::Result {
        if self.loans.len() >= self.lendable() || self.state == State::Stopping {
            return None;
        }
        let (id, loan) = self.loans.lend();
        self.await_return(id, ctx);
        metrics::lent(&self.deps.cluster, self.loans.len());
        Some(loan)
    }
}

impl Handler<SetAreas> for WatchSupervisor {
    type Result = ();

    fn handle(&mut self, SetAreas { areas, subscriber }: SetAreas, ctx: &mut Self::Context) {
        let unlisted = self.subscriptions.set_areas(areas);
        self.pool
            .replace(|key| unlisted.iter().any(|area| area.is_within(key)));
        for informer in self.pool.iter_mut() {
            let areas = self.subscriptions.areas_in(&informer.key);
            informer.send(ScopeDelta::AreasReplaced(areas));
        }
        self.notifier
            .set_area_subscriber(subscriber, &self.subscriptions);
        self.schedule_resend(ctx);
        self.dispatch(Event::SubscriptionsChanged, ctx);
    }
}

impl Handler<ChangeMissed> for WatchSupervisor {
    type Result = ();

    fn handle(&mut self, ChangeMissed(path): ChangeMissed, ctx: &mut Self::Context) {
        for informer in self.pool.covering(&path) {
            if informer.state.is_current() && informer.state.has_synced() {
                warn!(
                    cluster = self.deps.cluster.as_str(), watch = %informer.key,
                    "poll found a change the watch missed, restarting the watch"
                );
                informer.step(InformerEvent::Replace);
            }
        }
        // These reports come in bursts, like subscriptions.
        self.dispatch(Event::SubscriptionsChanged, ctx);
    }
}

impl Handler<GetScope> for WatchSupervisor {
    type Result = Option<ScopeSnapshot>;

    fn handle(&mut self, GetScope { informer }: GetScope, _: &mut Self::Context) -> Self::Result {
        let informer = self.pool.get_mut(informer)?;
        Some(ScopeSnapshot {
            deltas: informer.open_deltas(),
            objects: self
                .subscriptions
                .objects_in(&informer.key)
                .cloned()
                .collect(),
            areas: self.subscriptions.areas_in(&informer.key),
        })
    }
}

impl Handler<StatusChanged> for WatchSupervisor {
    type Result = ();

    fn handle(&mut self, changed: StatusChanged, ctx: &mut Self::Context) {
        let StatusChanged { informer, status } = changed;
        match status {
            Status::Synced => self.synced(informer, ctx),
            Status::Refused { denial, message } => self.refused(informer, denial, &message, ctx),
        }
    }
}

impl Handler<ChangeLimits> for WatchSupervisor {
    type Result = ();

    fn handle(&mut self, ChangeLimits(limits): ChangeLimits, ctx: &mut Self::Context) {
        let previous = std::mem::replace(&mut self.limits, limits);
        if previous == limits {
            return;
        }
        info!(
            cluster = self.deps.cluster.as_str(),
            ?limits,
            "watch limits changed"
        );
        if limits.widen_after == previous.widen_after {
            self.dispatch(Event::PlanInvalidated, ctx);
        } else {
            // Any informer may now have the wrong scope.
            self.restart(RestartScope::All, ctx);
        }
    }
}

impl Handler<RestartInformers> for WatchSupervisor {
    type Result = ();

    fn handle(&mut self, RestartInformers { scope }: RestartInformers, ctx: &mut Self::Context) {
        self.restart(scope, ctx);
    }
}

impl Handler<Snapshot> for WatchSupervisor {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        let refusals = self.refusals.iter();
        Snapshot::of(&WatchSupervisorState {
            max_watches: self.limits.max_watches,
            open: self.pool.slots(),
            connected: self.pool.connected(),
            lent: self.loans.len(),
            waiting: self.plan.waiting.iter().map(ToString::to_string).collect(),
            refused: refusals
                .map(|(key, refusal)| (key.to_string(), refusal.message.to_string()))
                .collect(),
            generation: self.generation,
        })
    }
}

/// Stops the informers first.
impl Handler<Stop> for WatchSupervisor {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) -> Self::Result {
        self.dispatch(Event::StopRequested, ctx);
        let informers: Vec<_> = self.pool.iter().map(|it| it.addr.clone()).collect();
        let stopped = async move {
            join_all(informers.iter().map(|addr| stop(addr, STOP_TIMEOUT))).await;
        };
        Box::pin(wrap_future::<_, Self>(stopped).map(|(), actor, ctx| {
            metrics::state(&actor.deps.cluster, 0, actor.limits.max_watches, 0, 0);
            metrics::lent(&actor.deps.cluster, 0);
            ctx.stop();
        }))
    }
}
