//! One ManifestWorkReplicaSet: wants works, counts what they report, and says so in its status.
//!
//! ```text
//! Fact ──► muster_core::replicaset::ReplicaSet ──► works: create, patch, delete (a few at a time)
//!                                              └─► status: one merge patch, coalesced
//! ```
//!
//! Hears [`Fact`]s from [`super::ReplicaSets`]. Writes nothing before [`Fact::Complete`], since
//! until then an absent work means nothing. After a restart it asks for its set and placements
//! again and lists its works itself.
//!
//! Every write ends in one of three ways: done (the API server's answer is a fact like any other),
//! not ours (an object of that name belongs to somebody else), or failed (retried with a back-off
//! of its own, told in the status).

mod phase_gauge;
mod reconcile;
mod revisions;
mod snapshot;
mod state;
mod status_builder;
mod status_updates;
mod sweep;
mod work_requests;

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, Recipient,
    ResponseActFuture, Supervised, WrapFuture,
};
use jiff::Timestamp;
use muster_runtime::supervision::{Registry, Stop};
use tracing::{debug, error};

use self::state::Listing;
pub use self::state::ReplicaSetAggregator;
use crate::set_messages::{Fact, TellAgain};
use crate::views::ObjectName;
use crate::{HubDeps, metrics};

/// Facts that may wait. A fact takes some 10 µs, so a full mailbox is 10 ms of work; what does not
/// fit is kept by the router, newest per object.
const MAILBOX: usize = 1_024;

impl ReplicaSetAggregator {
    /// Starts the aggregator of the set `id`. `list_works`: works may exist that no fact will
    /// tell of.
    pub(super) fn start(
        deps: HubDeps,
        id: ObjectName,
        again: Recipient<TellAgain>,
        list_works: bool,
    ) -> Addr<Self> {
        let registry: Registry = deps.registry.clone();
        let name = id.to_string();
        registry.start(
            "ReplicaSetAggregator",
            name,
            Self::new(deps, id, again, list_works),
        )
    }

    /// That nothing happens is no event, so it is looked for now and then.
    fn look_at_standing(&mut self) {
        if self.complete() {
            let status = self.draft();
            self.counted.follow(&status);
        }
    }

    fn self_check(&self) {
        let (running, recount) = (self.set.status(), self.set.recount());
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
        ctx.set_mailbox_capacity(MAILBOX);
        let check = self.deps.settings.self_check;
        ctx.run_interval(check, |actor, ctx| {
            actor.self_check();
            actor.look_at_standing();
            actor.sweep(ctx);
            actor.look_at_revisions(ctx);
        });
        if self.listing == Listing::First {
            self.list_works(ctx);
        }
    }
}

impl Supervised for ReplicaSetAggregator {
    fn restarting(&mut self, ctx: &mut Self::Context) {
        let (deps, id, again) = (self.deps.clone(), self.id.clone(), self.again.clone());
        *self = Self::new(deps, id.clone(), again, true);
        // `send` waits for room in the mailbox. It fails only if the router has stopped, or has
        // panicked on this message.
        let request = self.again.send(TellAgain(id));
        ctx.spawn(request.into_actor(self).map(|result, actor, _| {
            if let Err(error) = result {
                debug!(replica_set = %actor.id, %error, "failed to reach the router");
            }
        }));
    }
}

impl Handler<Fact> for ReplicaSetAggregator {
    type Result = ();

    fn handle(&mut self, fact: Fact, ctx: &mut Self::Context) {
        match fact {
            Fact::Set(view, template_hash) => self.set_changed(view, template_hash),
            Fact::Placement(name, facts) => self.set.set_placement(&name, facts),
            Fact::Work(key, facts) => self.work_changed(key, facts.map(|facts| *facts)),
            Fact::Away(away) => self.set.set_away(away),
            Fact::Paused(clusters) => {
                self.paused = clusters;
                self.pause();
            }
            Fact::Complete => self.told = true,
        }
        self.status_writes.due = true;
        self.pump(ctx);
    }
}

impl Handler<Stop> for ReplicaSetAggregator {
    type Result = ResponseActFuture<Self, ()>;

    /// Starts no more writes, flushes the status and ends.
    fn handle(&mut self, _: Stop, _: &mut Self::Context) -> Self::Result {
        let flush = self.complete() && self.status_writes.due && !self.deleting();
        self.stopping = true;
        let next = status_builder::status(self.draft(), &self.status, Timestamp::now());
        let task = (flush && next != self.status).then(|| self.patch_status(next));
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
