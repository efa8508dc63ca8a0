//! The clusters that have a counted work and an offline agent.

use std::collections::BTreeMap;

use jiff::Timestamp;
use muster_api::ClusterName;

use super::counts::Counts;

/// Kept up to date cluster by cluster, so that a status need not visit them.
#[derive(Debug, Default)]
pub(super) struct Unknown {
    /// What each adds to `available`, by the time at which it went offline.
    clusters: BTreeMap<(Timestamp, ClusterName), u32>,
    /// Number of those whose last reported state was available.
    pub(super) available: u32,
}

impl Unknown {
    /// Records what an offline cluster contributes to the set's totals.
    pub(super) fn set(&mut self, cluster: &ClusterName, since: Timestamp, counts: Counts) {
        let key = (since, cluster.clone());
        self.available -= self.clusters.remove(&key).unwrap_or_default();
        if counts.total > 0 {
            self.available += counts.available;
            self.clusters.insert(key, counts.available);
        }
    }

    pub(super) fn number(&self) -> usize {
        self.clusters.len()
    }

    /// Returns the cluster that has been offline longest, and when it went offline.
    pub(super) fn longest(&self) -> Option<&(Timestamp, ClusterName)> {
        self.clusters.keys().next()
    }
}
