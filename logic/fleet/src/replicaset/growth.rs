//! What the clusters of a set have yet to add to the hub's store.

use muster_api::ClusterName;

use super::state::ReplicaSet;

/// What a selected cluster lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lack {
    Work,
    Status,
}

impl ReplicaSet {
    pub(crate) fn lack_of(&self, cluster: &ClusterName) -> Option<Lack> {
        if !self.is_selected(cluster) || self.barred.contains(cluster) {
            return None;
        }
        let Some(work) = self.first_work(cluster) else {
            return Some(Lack::Work);
        };
        // The combined condition of a large set is also missing during an update.
        let is_first = self.parts.count == 0 || work.generation <= 1;
        (is_first && work.conditions.applied.is_none()).then_some(Lack::Status)
    }

    /// Returns the selected clusters. Some appear more than once.
    pub(crate) fn selected(&self) -> impl Iterator<Item = &ClusterName> {
        let facts = self.placements.values().filter_map(|it| it.facts.as_ref());
        facts.flat_map(|it| &it.clusters)
    }

    /// Returns whether any cluster has a first work.
    pub(crate) fn has_works(&self) -> bool {
        !self.works.is_empty()
    }

    /// Returns how many first works so many clusters get. Each placement of a cluster gives it one.
    pub(crate) fn first_works_for(&self, clusters: usize) -> usize {
        let facts = self.placements.values().filter_map(|it| it.facts.as_ref());
        let all: usize = facts.map(|it| it.clusters.len()).sum();
        (clusters * all).div_ceil(self.desired.max(1))
    }

    /// Returns how many clusters the placements count beyond the decisions that have arrived.
    pub(crate) fn announced_clusters(&self) -> usize {
        let facts = self.placements.values().filter_map(|it| it.facts.as_ref());
        let more = facts.map(|it| (it.selected as usize).saturating_sub(it.clusters.len()));
        more.sum()
    }

    /// Returns whether a scheduler has written only some of the first decisions of a placement.
    pub(crate) fn is_half_decided(&self) -> bool {
        let mut facts = self.placements.values().filter_map(|it| it.facts.as_ref());
        facts.any(|it| !it.is_decided && it.sizes.is_none() && !it.clusters.is_empty())
    }
}
