//! Messages between the router and the aggregators.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use actix::{Message, Recipient};
use jiff::Timestamp;
use muster_api::ClusterName;
use muster_contract::wanted::{ObjectHash, Wanted};
use muster_fleet::blueprint::{Blueprint, ClusterValues};
use muster_fleet::controller::Compiled;
use muster_fleet::controller::{Input, SetView};
use muster_fleet::replicaset::{
    Dependencies, PlacementFacts, Presence, Successor, WorkFacts, WorkKey,
};
use muster_fleet::rollout::WindowState;
use muster_fleet::teams::TeamRules;
use tokio::sync::watch;

use crate::right_of_way::RightOfWay;
use crate::uptime::Uptime;
use crate::views::ObjectName;

/// The values of all ManagedClusters.
pub(super) type ValuesByCluster = watch::Receiver<HashMap<ClusterName, Arc<ClusterValues>>>;

/// What the router keeps current for all sets.
#[derive(Debug, Clone)]
pub(super) struct Shared {
    pub(super) values: ValuesByCluster,
    pub(super) uptime: watch::Receiver<Uptime>,
    pub(super) right_of_way: watch::Sender<RightOfWay>,
    pub(super) successors: Recipient<FindSuccessors>,
    pub(super) wanted: Recipient<FindWanted>,
}

/// The latest state of one input of a replica set.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub(super) enum SetUpdate {
    /// The set itself, and its options.
    Set(Arc<SetView>, Arc<Compiled>),
    /// The labels or claims of this cluster have changed.
    Values(ClusterName),
    /// The selection of a placement in the set's namespace. `None` if it does not exist.
    Placement(String, Option<Arc<PlacementFacts>>),
    /// One of the set's works. `None` if it was deleted.
    Work(WorkKey, Option<Box<WorkFacts>>),
    /// The works are listed again, and a restore may have taken them back to earlier versions.
    Relisting,
    /// Clusters whose agents are offline, and since when.
    OfflineClusters(Arc<BTreeMap<ClusterName, Timestamp>>),
    /// The clusters that have maintenance windows, and whether those are open.
    Windows(Arc<BTreeMap<ClusterName, WindowState>>),
    /// Whether writes to a cluster are paused.
    Paused(ClusterName, bool),
    /// The sets on both sides of `dependsOn`.
    Dependencies(Box<Dependencies>),
    /// The bindings and executors of all namespaces.
    Teams(Arc<TeamRules>),
    /// One of the Secrets that the set refers to may have changed.
    Secrets,
    /// The initial state has been sent. From now on, an unknown object does not exist.
    Synced,
}

/// The key by which pending [`SetUpdate`]s are coalesced.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum UpdateKey {
    Set,
    Values(ClusterName),
    Placement(String),
    Work(WorkKey),
    Relisting,
    OfflineClusters,
    Windows,
    Paused(ClusterName),
    Dependencies,
    Teams,
    Secrets,
    Synced,
}

impl SetUpdate {
    pub(super) fn into_input(self) -> Input {
        match self {
            Self::Set(view, compiled) => Input::Set(view, compiled),
            Self::Values(cluster) => Input::Values(cluster),
            Self::Placement(name, facts) => Input::Placement(name, facts),
            Self::Work(key, facts) => Input::Work(key, facts),
            Self::Relisting => Input::Relisting,
            Self::OfflineClusters(clusters) => Input::OfflineClusters(clusters),
            Self::Windows(windows) => Input::Windows(windows),
            Self::Paused(cluster, is_paused) => Input::Paused(cluster, is_paused),
            Self::Dependencies(dependencies) => Input::Dependencies(dependencies),
            Self::Teams(teams) => Input::Teams(teams),
            Self::Secrets => Input::Secrets,
            Self::Synced => Input::Synced,
        }
    }

    pub(super) fn key(&self) -> UpdateKey {
        match self {
            Self::Set(..) => UpdateKey::Set,
            Self::Values(cluster) => UpdateKey::Values(cluster.clone()),
            Self::Placement(name, _) => UpdateKey::Placement(name.clone()),
            Self::Work(key, _) => UpdateKey::Work(key.clone()),
            Self::Relisting => UpdateKey::Relisting,
            Self::OfflineClusters(_) => UpdateKey::OfflineClusters,
            Self::Windows(_) => UpdateKey::Windows,
            Self::Paused(cluster, _) => UpdateKey::Paused(cluster.clone()),
            Self::Dependencies(_) => UpdateKey::Dependencies,
            Self::Teams(_) => UpdateKey::Teams,
            Self::Secrets => UpdateKey::Secrets,
            Self::Synced => UpdateKey::Synced,
        }
    }
}

/// A message from an aggregator to the router.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub(super) enum FromSet {
    /// It has restarted, and needs the router's state for its set.
    Restarted(ObjectName),
    /// This generation of its set is in these clusters.
    Presence(ObjectName, i64, Presence),
}

/// Asks the router which other sets want objects of a set.
#[derive(Debug, Clone, Message)]
#[rtype(result = "Vec<Successor>")]
pub(super) struct FindSuccessors {
    pub(super) set: ObjectName,
    pub(super) blueprint: Arc<Blueprint>,
    /// The clusters in which it has works.
    pub(super) clusters: Arc<[ClusterName]>,
}

/// Asks an aggregator whether its set wants one of these objects. With a namespace, only that counts.
#[derive(Debug, Clone, Message)]
#[rtype(result = "Option<Successor>")]
pub(super) struct IsSuccessor(pub(super) FindSuccessors, pub(super) Option<String>);

/// Asks the router which other sets want the objects that a set drops in a cluster.
#[derive(Debug, Clone, Message)]
#[rtype(result = "Wanted")]
pub(super) struct FindWanted {
    pub(super) set: ObjectName,
    pub(super) cluster: ClusterName,
    pub(super) objects: Arc<[ObjectHash]>,
}

/// Asks an aggregator which of those objects its set is meant to have in that cluster. With a namespace,
/// only that counts.
#[derive(Debug, Message)]
#[rtype(result = "Vec<ObjectHash>")]
pub(super) struct Wants(pub(super) FindWanted, pub(super) Option<String>);

/// Makes an aggregator check its counters and its cached works. It replies when it is done.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub(super) struct SelfCheck;
