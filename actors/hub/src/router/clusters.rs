//! Routes the changes of ManagedClusters and agents: values, pauses and outages.

use std::sync::Arc;

use actix::Context;
use muster_api::ClusterName;
use muster_fleet::blueprint::ClusterValues;
use muster_runtime::watching::WatchEvent;
use tokio::sync::watch;
use tracing::warn;

use super::offline_clusters::OfflineClusters;
use super::state::ReplicaSets;
use crate::managed_clusters::{ClusterEvent, ClusterView};
use crate::set_messages::SetUpdate;

impl ReplicaSets {
    pub(super) fn cluster_changed(&mut self, event: ClusterEvent, ctx: &mut Context<Self>) {
        self.schedule_census(ctx);
        match event {
            ClusterEvent::Watch(WatchEvent::Listing) => {
                self.known_clusters.begin_list();
                self.values.begin_list();
            }
            ClusterEvent::Watch(WatchEvent::Item(cluster)) => {
                self.update_cluster(cluster); // sent when the list is complete
            }
            ClusterEvent::Watch(WatchEvent::Changed(cluster)) => {
                let (name, is_paused) = (cluster.name.clone(), cluster.paused);
                let may_affect_sets = self.update_cluster(cluster);
                // A pause has no cooldown, because it stops writes.
                self.send_pause(&name, is_paused);
                if may_affect_sets {
                    self.offline_changed(ctx);
                }
            }
            ClusterEvent::Watch(WatchEvent::Gone(cluster)) => {
                self.update_values(&cluster.name, None);
                self.known_clusters.remove(&cluster.name);
                if let Some(known) = self.clusters.remove(&cluster.name) {
                    self.windows.is_stale |= known.windows.is_some();
                    self.send_pause(&cluster.name, false);
                    self.offline_changed(ctx);
                }
            }
            ClusterEvent::Watch(WatchEvent::Listed) => {
                for name in self.known_clusters.finish_list() {
                    self.clusters.remove(&name);
                }
                for name in self.values.finish_list() {
                    self.update_values(&name, None);
                }
                self.cluster_error = None;
                self.send_paused();
                self.send_windows(ctx);
                // Without a cooldown, because the first status of a set must include them.
                self.send_offline(ctx);
            }
            ClusterEvent::Unreadable(message) => {
                if self.cluster_error.as_ref() != Some(&message) {
                    warn!(
                        error = message,
                        "failed to list ManagedClusters, treating no cluster as paused or \
                         unavailable, and none as having maintenance windows"
                    );
                    self.cluster_error = Some(message);
                }
                self.known_clusters.synced = true;
            }
        }
    }

    /// Caches a cluster. Returns whether the change may affect sets.
    fn update_cluster(&mut self, mut cluster: ClusterView) -> bool {
        self.update_values(&cluster.name, Some(std::mem::take(&mut cluster.values)));
        let known = self
            .clusters
            .get(&cluster.name)
            .and_then(|it| it.windows.as_ref());
        self.windows.is_stale |= known != cluster.windows.as_ref();
        let has_windows = cluster.windows.is_some();
        if cluster.paused || cluster.is_pending || has_windows || cluster.offline_since.is_some() {
            self.known_clusters.insert(&cluster.name);
            if self.clusters.get(&cluster.name) == Some(&cluster) {
                return false;
            }
            self.clusters.insert(cluster.name.clone(), cluster);
            true
        } else {
            self.known_clusters.remove(&cluster.name);
            self.clusters.remove(&cluster.name).is_some()
        }
    }

    fn update_values(&mut self, cluster: &ClusterName, values: Option<ClusterValues>) {
        let was_suspended = self.values.is_suspended(cluster);
        if !self.values.set(cluster, values) {
            return;
        }
        let concerns_all = was_suspended != self.values.is_suspended(cluster);
        let has_bindings = self.teams.iter().any(|it| it.bindings.restricts());
        let concerned = self.sets.iter().filter(|(id, set)| {
            set.compiled.config.blueprint.uses_values()
                || (has_bindings || concerns_all) && !self.unsynced.contains(*id)
        });
        for set in concerned.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.send(&set, SetUpdate::Values(cluster.clone()));
        }
    }

    /// Sends the offline clusters now, or at the end of the cooldown.
    pub(super) fn offline_changed(&mut self, ctx: &mut Context<Self>) {
        if self.offline_cooldown.is_set() {
            self.is_offline_stale = true;
        } else {
            self.send_offline(ctx);
        }
    }

    /// Recomputes the offline clusters, and sends them if they changed.
    fn send_offline(&mut self, ctx: &mut Context<Self>) {
        let agents = self.deps.agents.as_ref().map(watch::Receiver::borrow);
        let grace = self.deps.settings.away_after;
        let offline = OfflineClusters::find(agents.as_deref(), &self.clusters, grace);
        drop(agents);
        match offline.next_change {
            Some(delay) => self.offline_timer.set(ctx, delay, Self::offline_changed),
            None => self.offline_timer.cancel(ctx),
        }
        self.is_offline_stale = false;
        self.offline_cooldown
            .set(ctx, offline.cooldown, |actor, ctx| {
                if actor.is_offline_stale {
                    actor.send_offline(ctx);
                }
            });
        if offline.since != *self.offline {
            self.offline = Arc::new(offline.since);
            self.broadcast(&SetUpdate::OfflineClusters(Arc::clone(&self.offline)));
            self.schedule_flush(ctx);
            self.schedule_census(ctx);
        }
    }
}
