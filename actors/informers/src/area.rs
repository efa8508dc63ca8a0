//! Subscriptions to all objects of a type in one namespace, or in the whole cluster.
//!
//! Watch rules cannot name their objects in advance. They subscribe to areas, which share informers
//! with each other and with subscriptions to single objects.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::sync::Arc;

use actix::{Message, Recipient};
use futures::future::BoxFuture;
use muster_watchrules::watch_plan::{Resource, Scope, WatchKey};
use muster_watchrules::watch_rules::StreamKey;

use crate::coverage::Coverage;
use crate::object::WatchedObject;

/// All objects of a type in one namespace, or in the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Area {
    /// The type.
    pub resource: Resource,
    /// The namespace, or `None` for the whole cluster.
    pub namespace: Option<Arc<str>>,
}

impl Area {
    /// Returns whether the area includes `namespace`, which is empty for cluster-scoped objects.
    pub fn has(&self, namespace: &str) -> bool {
        let own = self.namespace.as_deref();
        own.is_none_or(|own| own == namespace)
    }

    pub(crate) fn scope(&self) -> Scope {
        self.namespace
            .clone()
            .map_or(Scope::Cluster, Scope::Namespace)
    }

    /// Returns whether a watch covers the whole area.
    pub(crate) fn is_within(&self, key: &WatchKey) -> bool {
        key.resource == self.resource && key.scope.includes(&self.scope())
    }

    /// Returns whether a watch covers any part of the area.
    pub(crate) fn overlaps(&self, key: &WatchKey) -> bool {
        self.is_within(key) || key.resource == self.resource && self.scope().includes(&key.scope)
    }
}

impl From<&StreamKey> for Area {
    fn from(stream: &StreamKey) -> Self {
        Self {
            resource: stream.resource.clone(),
            namespace: stream.namespace.clone(),
        }
    }
}

/// Formats as `configmaps.v1 in ns1`.
impl fmt::Display for Area {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.resource, self.scope())
    }
}

/// An event in an area. While informers overlap, states may arrive twice and out of order.
#[derive(Debug, Clone)]
pub enum AreaEvent {
    /// The informer started to list the area. The items follow as [`AreaEvent::Applied`].
    ListStarted,
    /// An object was listed, created or changed.
    Applied(Arc<WatchedObject>),
    /// An object was deleted. Carries its last state.
    Deleted(Arc<WatchedObject>),
    /// The list is complete. It may be older than events from another informer.
    ListFinished(Arc<Listed>),
}

/// Selects the events of an area and sends them on. Immutable; runs on the informer's worker.
pub trait AreaFilter: Send + Sync + fmt::Debug {
    /// Sends one message per recipient for a batch of events, waiting for mailbox room.
    fn forward<'a>(&'a self, informer: u64, events: &'a [AreaEvent]) -> BoxFuture<'a, ()>;
}

/// A request for the events of an area.
#[derive(Debug, Clone)]
pub struct AreaSubscription {
    /// Receives the events. Replacing it does not cause a relist.
    pub filter: Arc<dyn AreaFilter>,
    /// Change this to request a fresh, complete list.
    pub epoch: u64,
}

/// Replaces all area subscriptions. Each new area gets a complete list. Idempotent.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct SetAreas {
    /// The desired subscriptions.
    pub areas: BTreeMap<Area, AreaSubscription>,
    /// Receives their coverage.
    pub subscriber: Recipient<AreaCoverageChanged>,
}

/// The coverage of all areas. Sent after every [`SetAreas`] and on each change.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct AreaCoverageChanged(pub BTreeMap<Area, Coverage>);

/// The names of the objects in a list.
#[derive(Debug, Default)]
pub struct Listed(HashMap<Box<str>, HashSet<Box<str>>>);

impl Listed {
    /// Adds an object.
    pub fn add(&mut self, namespace: &str, name: &str) {
        if let Some(names) = self.0.get_mut(namespace) {
            names.insert(name.into());
        } else {
            self.0
                .insert(namespace.into(), HashSet::from([name.into()]));
        }
    }

    /// Returns whether the list contained an object.
    pub fn holds(&self, namespace: &str, name: &str) -> bool {
        self.0
            .get(namespace)
            .is_some_and(|names| names.contains(name))
    }
}
