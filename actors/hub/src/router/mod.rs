//! Watches the inputs of all replica sets and routes each change to the sets it affects.
//!
//! Owns one [`ReplicaSetAggregator`] per ManifestWorkReplicaSet. If an aggregator's mailbox is
//! full, its updates are coalesced per object and retried. Aggregators survive a restart of the
//! router, which relists and sends them the current state.

mod census;
mod cluster_values;
mod clusters;
mod delivery;
mod dependency_graph;
mod housekeeping;
mod offline_clusters;
mod pauses;
mod placement_cache;
mod placement_refs;
mod self_checks;
mod sets;
mod snapshot;
mod state;
mod successors;
mod watches;
mod windows;
mod work_owners;

use std::sync::Arc;

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, MessageResult,
    ResponseActFuture, StreamHandler, Supervised, WrapFuture,
};
use futures::future::join_all;
use muster_fleet::replicaset::Pins;
use muster_runtime::supervision::{Stop, stop};
use muster_runtime::watching::WatchEvent;

use self::sets::STOP_TIMEOUT;
pub use self::state::ReplicaSets;
use self::watches::{AgentsChanged, Event, open_watches, presence_changes, watch_secrets};
use crate::HubDeps;
use crate::leftovers::Unused;
use crate::pending_deletions::ListPendingDeletions;
use crate::set_messages::{FromSet, SetUpdate};
use crate::views::ObjectName;

/// The mailbox carries only queries and reports that their senders retry. Watch events arrive through their own bounded streams.
const MAILBOX_CAPACITY: usize = 64;

impl ReplicaSets {
    /// Starts the router on the current arbiter.
    pub fn start(deps: HubDeps) -> Addr<Self> {
        let registry = deps.registry.clone();
        registry.start("ReplicaSets", "hub", Self::new(deps))
    }
}

impl Actor for ReplicaSets {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
        for stream in open_watches(&self.deps) {
            ctx.add_stream(stream);
        }
        if let Some(agents) = self.deps.agents.clone() {
            ctx.add_stream(presence_changes(agents));
            self.offline_changed(ctx);
        }
        ctx.run_later(self.deps.settings.self_check, Self::check_sets);
        self.check_uptime(ctx);
        self.collect_leftovers(Unused::new(), ctx);
        self.migrate(ctx);
    }
}

impl Supervised for ReplicaSets {
    fn restarting(&mut self, _: &mut Self::Context) {
        let mut fresh = Self::new(self.deps.clone());
        // The aggregators keep running. The relist reveals what was deleted in the meantime.
        fresh.known_sets.all = self.sets.keys().cloned().collect();
        fresh.known_clusters.all = std::mem::take(&mut self.known_clusters.all);
        fresh.clusters = std::mem::take(&mut self.clusters);
        fresh.values = std::mem::take(&mut self.values);
        fresh.uptime = self.uptime.clone();
        fresh.right_of_way = self.right_of_way.clone();
        fresh.offline = Arc::clone(&self.offline);
        fresh.windows.states = Arc::clone(&self.windows.states);
        fresh.paused = std::mem::take(&mut self.paused);
        // No relist would repeat a pause that is still waiting there.
        std::mem::swap(&mut fresh.outbox, &mut self.outbox);
        fresh.owners = std::mem::take(&mut self.owners);
        fresh.owners.synced = false;
        fresh.dependencies = std::mem::take(&mut self.dependencies);
        fresh.by_label = std::mem::take(&mut self.by_label);
        fresh.sets = std::mem::take(&mut self.sets);
        for (id, set) in &fresh.sets {
            fresh.placement_refs.insert(id, &set.view);
        }
        *self = fresh;
    }
}

impl StreamHandler<Event> for ReplicaSets {
    fn handle(&mut self, event: Event, ctx: &mut Self::Context) {
        if self.stopping {
            return;
        }
        match event {
            Event::Set(WatchEvent::Listing) => self.known_sets.begin_list(),
            Event::Set(WatchEvent::Item(set) | WatchEvent::Changed(set)) => {
                let references = &set.compiled.config.blueprint.variations().secret_refs;
                if self.secrets_watch.is_none()
                    && (!references.is_empty() || Pins::read(&set.view.metadata) != Pins::default())
                {
                    self.secrets_watch = Some(ctx.add_stream(watch_secrets(&self.deps)));
                }
                self.send_stale_windows(ctx);
                self.set_changed(set, ctx);
            }
            Event::Set(WatchEvent::Gone(set)) => {
                let id = ObjectName::from_meta(&set.view.metadata);
                self.set_deleted(&id, ctx);
            }
            Event::Set(WatchEvent::Listed) => {
                for id in self.known_sets.finish_list() {
                    self.set_deleted(&id, ctx);
                }
            }
            Event::Placement(event) => self.placements.observe_placement(event),
            Event::Decision(event) => self.placements.observe_decision(event),
            Event::Cluster(event) => self.cluster_changed(event, ctx),
            Event::Teams(teams) => {
                self.broadcast(&SetUpdate::Teams(Arc::clone(&teams)));
                self.teams = Some(teams);
            }
            Event::Secret(WatchEvent::Changed(secret)) => self.secret_changed(Some(&secret)),
            Event::Secret(WatchEvent::Listed) => self.secret_changed(None),
            Event::Secret(_) => {}
            Event::Work(WatchEvent::Listing) => {
                if self.owners.synced {
                    self.broadcast(&SetUpdate::Relisting);
                }
                self.owners.begin_list();
            }
            Event::Work(WatchEvent::Item(work) | WatchEvent::Changed(work)) => {
                self.work_changed(work);
            }
            Event::Work(WatchEvent::Gone(work)) => {
                let key = work.map_or_else(|key| key, |work| work.key);
                self.work_deleted(&key);
            }
            Event::Work(WatchEvent::Listed) => {
                for key in self.owners.finish_list() {
                    self.work_deleted(&key);
                }
            }
        }
        if !self.unsynced.is_empty() {
            if self.known_clusters.synced {
                self.send_stale_windows(ctx);
            }
            self.send_synced();
        }
        self.schedule_flush(ctx);
    }

    /// Keeps the actor running, unlike the default. The streams end only with the runtime.
    fn finished(&mut self, _: &mut Self::Context) {}
}

impl StreamHandler<AgentsChanged> for ReplicaSets {
    fn handle(&mut self, _: AgentsChanged, ctx: &mut Self::Context) {
        if !self.stopping {
            self.offline_changed(ctx);
        }
    }

    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<FromSet> for ReplicaSets {
    type Result = ();

    fn handle(&mut self, message: FromSet, ctx: &mut Self::Context) {
        match message {
            FromSet::Restarted(set) => {
                self.send_full_state(&set);
                self.send_synced();
            }
            FromSet::Presence(set, generation, presence) => {
                let affected = self
                    .dependencies
                    .presence_changed(&set, generation, presence);
                self.send_dependencies(affected);
            }
        }
        self.schedule_flush(ctx);
    }
}

impl Handler<ListPendingDeletions> for ReplicaSets {
    type Result = MessageResult<ListPendingDeletions>;

    fn handle(&mut self, _: ListPendingDeletions, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.deletions.pending())
    }
}

impl Handler<Stop> for ReplicaSets {
    type Result = ResponseActFuture<Self, ()>;

    /// Stops the aggregators, which flush their status, then itself.
    fn handle(&mut self, _: Stop, _: &mut Self::Context) -> Self::Result {
        self.stopping = true;
        let children: Vec<_> = self.sets.drain().map(|(_, set)| set.addr).collect();
        let stopped = async move {
            join_all(children.iter().map(|child| stop(child, STOP_TIMEOUT))).await;
        };
        Box::pin(stopped.into_actor(self).map(|(), _, ctx| ctx.stop()))
    }
}
