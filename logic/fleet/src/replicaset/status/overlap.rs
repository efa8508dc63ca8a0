//! Corrects a set's totals so that a cluster selected by several placements counts once.

use std::collections::HashMap;

use muster_api::ClusterName;

use super::counts::Counts;

/// The amount by which the sum of all placements overcounts. Empty for sets with one placement.
#[derive(Debug, Clone, Default)]
pub(crate) struct Overlap {
    clusters: HashMap<ClusterName, Counts>,
    pub(crate) total: Counts,
}

impl Overlap {
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(crate) fn set(&mut self, cluster: &str, excess: Counts) {
        if let Some(before) = self.clusters.remove(cluster) {
            self.total.subtract(before);
        }
        if excess != Counts::default() {
            self.total.add(excess);
            self.clusters.insert(cluster.into(), excess);
        }
    }
}
