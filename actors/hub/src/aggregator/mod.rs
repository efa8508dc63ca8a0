//! The actor of one ManifestWorkReplicaSet. It writes the set's works and aggregates their status.
//!
//! ```text
//! SetUpdate ──► muster_fleet::controller::Controller ──► requests, each on a worker
//!                                                    └─► status: one merge patch, coalesced
//! ```
//!
//! Receives [`SetUpdate`]s from [`crate::ReplicaSets`]. Writes nothing before
//! [`SetUpdate::Synced`], because until then an unknown work may still exist. After a restart, it
//! requests its set and placements from the router and lists its works.
//!
//! The response to a successful write is handled like a watch event. A write that fails, or that
//! finds an object with another owner, is reported in the status and retried with its own backoff.

mod deletion;
mod freezing;
mod history;
mod holds;
mod inputs;
mod keeping;
mod lookup;
mod part_names;
mod parts;
mod peaks;
mod phase_gauge;
mod presence;
mod reconcile;
mod requests;
mod retries;
mod revisions;
mod secrets;
mod set_check;
mod snapshot;
mod state;
mod status_builder;
mod status_updates;
mod successors;
mod survey;
mod sweep;
mod work_annotations;
mod work_requests;

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, Recipient,
    ResponseActFuture, Supervised, WrapFuture,
};
use jiff::Timestamp;
use muster_fleet::controller::Input;
use muster_runtime::spans;
use muster_runtime::supervision::{Registry, Stop};
use tracing::{debug, error};

pub use self::state::ReplicaSetAggregator;
use self::state::{Listing, Reconcile};
use crate::set_messages::{FromSet, SelfCheck, SetUpdate, Shared};
use crate::views::ObjectName;
use crate::{HubDeps, metrics};

/// An update takes about 10 µs, so a full mailbox is 10 ms of work. The router coalesces updates
/// that do not fit.
const MAILBOX_CAPACITY: usize = 1_024;

impl ReplicaSetAggregator {
    /// Starts the aggregator of the set `id`. Pass `list_works` if works may exist that the router
    /// will not send.
    pub(super) fn start(
        deps: HubDeps,
        id: ObjectName,
        router: Recipient<FromSet>,
        shared: Shared,
        list_works: bool,
    ) -> Addr<Self> {
        let registry: Registry = deps.registry.clone();
        let name = id.to_string();
        let _span = spans::set(&name).entered();
        let listing = if list_works {
            Listing::Initial
        } else {
            Listing::Idle
        };
        registry.start(
            "ReplicaSetAggregator",
            name,
            Self::new(deps, id, router, shared, listing),
        )
    }

    /// Updates the phase gauge. A stalled set gets no events, so this runs periodically.
    fn refresh_phase_gauge(&mut self) {
        if self.can_reconcile() {
            let status = self.controller.status();
            self.status.phase_gauge.observe(&status);
            let held = self.controller.held_since(&self.status.stored);
            self.status
                .phase_gauge
                .export(&self.id, self.controller.set(), held);
        }
    }

    fn check_counters(&self) {
        let (running, recount) = (
            self.controller.set().status(),
            self.controller.set().recount(),
        );
        if running != recount {
            error!(
                replica_set = %self.id, ?running, ?recount,
                "running counters differed from a recount"
            );
            metrics::recount_differed();
        }
    }
}

impl Actor for ReplicaSetAggregator {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
        let check = self.deps.settings.self_check;
        ctx.run_interval(check, |actor, ctx| {
            actor.refresh_phase_gauge();
            if actor.can_reconcile()
                && !actor.controller.is_deleting()
                && actor.take(Input::Revisions)
            {
                actor.reconcile(ctx);
            }
        });
        if self.listing == Listing::Initial {
            self.list_works(ctx);
        }
    }
}

impl Supervised for ReplicaSetAggregator {
    fn restarting(&mut self, ctx: &mut Self::Context) {
        *self = Self::new(
            self.deps.clone(),
            self.id.clone(),
            self.router.clone(),
            self.shared.clone(),
            Listing::Initial,
        );
        // `send` waits for room in the mailbox. It fails only if the router has stopped, or has
        // panicked on this message.
        let request = self.router.send(FromSet::Restarted(self.id.clone()));
        ctx.spawn(request.into_actor(self).map(|result, actor, _| {
            if let Err(error) = result {
                debug!(replica_set = %actor.id, %error, "failed to reach the router");
            }
        }));
    }
}

impl Handler<SetUpdate> for ReplicaSetAggregator {
    type Result = ();

    fn handle(&mut self, update: SetUpdate, ctx: &mut Self::Context) {
        self.update(update.into_input(), ctx);
    }
}

impl Handler<SelfCheck> for ReplicaSetAggregator {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: SelfCheck, _: &mut Self::Context) -> Self::Result {
        self.check_counters();
        self.sweep()
    }
}

impl Handler<Stop> for ReplicaSetAggregator {
    type Result = ResponseActFuture<Self, ()>;

    /// Stops writing works, flushes the status and stops the actor.
    fn handle(&mut self, _: Stop, _: &mut Self::Context) -> Self::Result {
        let flush = self.can_reconcile()
            && self.status.dirty
            && !self.controller.is_deleting()
            && !self.controller.holds_status();
        self.stopping = true;
        let next = status_builder::build_status(
            self.controller.status(),
            &self.status.stored,
            Timestamp::now(),
        );
        let task = (flush && !self.is_written(&next)).then(|| self.patch_status(next));
        let flushed = async move {
            if let Some(task) = task
                && let Err(error) = task.await
            {
                debug!(error = error.text(), "failed to write the final status");
            }
        };
        Box::pin(flushed.into_actor(self).map(|(), _, ctx| ctx.stop()))
    }
}
