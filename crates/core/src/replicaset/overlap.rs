//! Clusters that several placements of a set select: they are one cluster each in its numbers.

use std::collections::HashMap;

use super::counts::Share;

/// By how much the sum over the placements counts too much. Empty for sets with one placement.
#[derive(Debug, Clone, Default)]
pub(super) struct Overlap {
    clusters: HashMap<String, Share>,
    pub(super) total: Share,
}

impl Overlap {
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    pub(super) fn set(&mut self, cluster: &str, excess: Share) {
        if let Some(before) = self.clusters.remove(cluster) {
            self.total.subtract(before);
        }
        if excess != Share::default() {
            self.total.add(excess);
            self.clusters.insert(cluster.to_owned(), excess);
        }
    }
}
