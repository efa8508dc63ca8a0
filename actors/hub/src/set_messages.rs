//! Messages between the router and the aggregators.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use actix::Message;
use jiff::Timestamp;
use muster_api::ClusterName;
use muster_core::replicaset::{PlacementFacts, WorkFacts, WorkKey};

use crate::views::{ObjectName, SetView, SpecHash};

/// The latest state of one input of a replica set.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub(super) enum SetUpdate {
    /// The set itself, and the hash of its template.
    Set(Arc<SetView>, SpecHash),
    /// The selection of a placement in the set's namespace. `None` if it does not exist.
    Placement(String, Option<Arc<PlacementFacts>>),
    /// One of the set's works. `None` if it was deleted.
    Work(WorkKey, Option<Box<WorkFacts>>),
    /// Clusters whose agents are offline, and since when.
    OfflineClusters(Arc<BTreeMap<ClusterName, Timestamp>>),
    /// Clusters to which writes are paused.
    PausedClusters(Arc<BTreeSet<ClusterName>>),
    /// The initial state has been sent. From now on, an unknown object does not exist.
    Synced,
}

/// The key by which pending [`SetUpdate`]s are coalesced.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum UpdateKey {
    Set,
    Placement(String),
    Work(WorkKey),
    OfflineClusters,
    PausedClusters,
    Synced,
}

impl SetUpdate {
    pub(super) fn key(&self) -> UpdateKey {
        match self {
            Self::Set(..) => UpdateKey::Set,
            Self::Placement(name, _) => UpdateKey::Placement(name.clone()),
            Self::Work(key, _) => UpdateKey::Work(key.clone()),
            Self::OfflineClusters(_) => UpdateKey::OfflineClusters,
            Self::PausedClusters(_) => UpdateKey::PausedClusters,
            Self::Synced => UpdateKey::Synced,
        }
    }
}

/// Asks the router to resend its state for a set. Sent by an aggregator after a restart.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub(super) struct ResendSetState(pub(super) ObjectName);
