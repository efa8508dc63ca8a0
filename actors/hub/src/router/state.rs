//! The state of the router, and how it sends an update to a set.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use actix::{Addr, SpawnHandle};
use jiff::Timestamp;
use muster_api::ClusterName;
use muster_fleet::controller::{Compiled, SetView};
use muster_fleet::replicaset::{WorkFacts, WorkKey};
use muster_fleet::teams::TeamRules;
use muster_metrics::TransientGauges;
use muster_runtime::supervision::{Outbox, Timer};
use tokio::sync::watch;

use super::cluster_values::ValueStore;
use super::dependency_graph::DependencyGraph;
use super::placement_cache::PlacementCache;
use super::placement_refs::PlacementRefs;
use super::windows::Windows;
use super::work_owners::WorkOwners;
use crate::HubDeps;
use crate::aggregator::ReplicaSetAggregator;
use crate::known_keys::KnownKeys;
use crate::managed_clusters::ClusterView;
use crate::pending_deletions::DeletionTracker;
use crate::right_of_way::RightOfWay;
use crate::set_messages::{SetUpdate, UpdateKey};
use crate::uptime::Uptime;
use crate::views::ObjectName;

#[derive(Debug)]
pub(super) struct SetEntry {
    pub(super) addr: Addr<ReplicaSetAggregator>,
    pub(super) view: Arc<SetView>,
    pub(super) compiled: Arc<Compiled>,
    pub(super) label: Arc<str>,
}

/// The router. Runs one aggregator per replica set and forwards watch events to it.
#[derive(Debug)]
pub struct ReplicaSets {
    pub(super) deps: HubDeps,
    pub(super) sets: HashMap<ObjectName, SetEntry>,
    /// Sets by owner label.
    pub(super) by_label: HashMap<Arc<str>, ObjectName>,
    pub(super) placements: PlacementCache,
    pub(super) placement_refs: PlacementRefs,
    pub(super) dependencies: DependencyGraph,
    pub(super) deletions: DeletionTracker,
    pub(super) owners: WorkOwners,
    /// Works whose set has not been seen.
    pub(super) unowned: HashMap<Arc<str>, HashMap<WorkKey, WorkFacts>>,
    pub(super) known_sets: KnownKeys<ObjectName>,
    /// Clusters that are paused, pending or offline, or have maintenance windows.
    pub(super) known_clusters: KnownKeys<ClusterName>,
    pub(super) clusters: HashMap<ClusterName, ClusterView>,
    pub(super) values: ValueStore,
    /// `None` until they have been listed.
    pub(super) teams: Option<Arc<TeamRules>>,
    /// Set once a set has referred to a Secret.
    pub(super) secrets_watch: Option<SpawnHandle>,
    /// The error that prevents reading ManagedClusters.
    pub(super) cluster_error: Option<String>,
    /// Clusters to which writes are paused.
    pub(super) paused: BTreeSet<ClusterName>,
    /// Clusters whose agents are offline, and since when.
    pub(super) offline: Arc<BTreeMap<ClusterName, Timestamp>>,
    /// Set for a while after `offline` was computed, so that changes in an outage are batched.
    pub(super) offline_cooldown: Timer,
    /// Whether a change is waiting for the end of that cooldown.
    pub(super) is_offline_stale: bool,
    /// Fires when the next disconnected agent starts to count as offline.
    pub(super) offline_timer: Timer,
    pub(super) windows: Windows,
    pub(super) uptime: watch::Sender<Uptime>,
    pub(super) right_of_way: watch::Sender<RightOfWay>,
    /// The counts of clusters by state.
    pub(super) census: TransientGauges,
    pub(super) census_timer: Timer,
    pub(super) outbox: Outbox<(ObjectName, UpdateKey), SetUpdate>,
    pub(super) is_flush_scheduled: bool,
    /// Sets whose aggregators have not been sent [`SetUpdate::Synced`].
    pub(super) unsynced: HashSet<ObjectName>,
    /// Set while stopping. Further events are ignored.
    pub(super) stopping: bool,
}

impl ReplicaSets {
    pub(super) fn new(deps: HubDeps) -> Self {
        Self {
            deps,
            sets: HashMap::new(),
            by_label: HashMap::new(),
            placements: PlacementCache::default(),
            placement_refs: PlacementRefs::default(),
            dependencies: DependencyGraph::default(),
            deletions: DeletionTracker::default(),
            owners: WorkOwners::default(),
            unowned: HashMap::new(),
            known_sets: KnownKeys::default(),
            known_clusters: KnownKeys::default(),
            clusters: HashMap::new(),
            values: ValueStore::default(),
            teams: None,
            secrets_watch: None,
            cluster_error: None,
            paused: BTreeSet::new(),
            offline: Arc::default(),
            offline_cooldown: Timer::default(),
            is_offline_stale: false,
            offline_timer: Timer::default(),
            windows: Windows::default(),
            uptime: watch::Sender::new(Uptime::new(Timestamp::now())),
            right_of_way: watch::Sender::default(),
            census: TransientGauges::default(),
            census_timer: Timer::default(),
            outbox: Outbox::default(),
            is_flush_scheduled: false,
            unsynced: HashSet::new(),
            stopping: false,
        }
    }

    pub(super) const fn synced(&self) -> bool {
        self.known_sets.synced
            && self.placements.synced()
            && self.owners.synced
            && self.known_clusters.synced
            && self.teams.is_some()
    }

    pub(super) fn send(&mut self, set: &ObjectName, update: SetUpdate) {
        if let Some(SetEntry { addr, .. }) = self.sets.get(set) {
            self.outbox.tell((set.clone(), update.key()), addr, update);
        }
    }

    pub(super) fn broadcast(&mut self, update: &SetUpdate) {
        let sets: Vec<_> = self.sets.keys().cloned().collect();
        for set in sets {
            self.send(&set, update.clone());
        }
    }
}
