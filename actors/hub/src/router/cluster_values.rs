//! The labels and claims of all clusters, which the router keeps and the aggregators read.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use muster_api::ClusterName;
use muster_fleet::blueprint::ClusterValues;
use tokio::sync::watch;

use crate::set_messages::ValuesByCluster;

#[derive(Debug, Default)]
pub(super) struct ValueStore {
    all: watch::Sender<HashMap<ClusterName, Arc<ClusterValues>>>,
    /// Most clusters have the same values as many others.
    distinct: HashSet<Arc<ClusterValues>>,
    /// The clusters that the current list has not yet shown.
    unlisted: HashSet<ClusterName>,
}

impl ValueStore {
    pub(super) fn reader(&self) -> ValuesByCluster {
        self.all.subscribe()
    }

    pub(super) fn contains(&self, cluster: &ClusterName) -> bool {
        self.all.borrow().contains_key(cluster)
    }

    pub(super) fn begin_list(&mut self) {
        self.unlisted = self.all.borrow().keys().cloned().collect();
    }

    /// Returns the clusters that have gone unnoticed.
    pub(super) fn finish_list(&mut self) -> HashSet<ClusterName> {
        std::mem::take(&mut self.unlisted)
    }

    pub(super) fn is_suspended(&self, cluster: &ClusterName) -> bool {
        self.all
            .borrow()
            .get(cluster)
            .is_some_and(|it| it.is_suspended)
    }

    /// Returns whether the values have changed. `None` removes the cluster.
    pub(super) fn set(&mut self, cluster: &ClusterName, values: Option<ClusterValues>) -> bool {
        self.unlisted.remove(cluster);
        if self.all.borrow().get(cluster).map(Arc::as_ref) == values.as_ref() {
            return false;
        }
        let shared = values.map(|values| {
            let shared = self
                .distinct
                .get(&values)
                .cloned()
                .unwrap_or_else(|| Arc::new(values));
            self.distinct.insert(Arc::clone(&shared));
            shared
        });
        self.all.send_modify(|all| {
            let old = match shared {
                Some(shared) => all.insert(cluster.clone(), shared),
                None => all.remove(cluster),
            };
            // Only this and the set are left. A write in flight can keep one for longer.
            if let Some(old) = old.filter(|old| Arc::strong_count(old) == 2) {
                self.distinct.remove(&old);
            }
        });
        true
    }
}
