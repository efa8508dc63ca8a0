//! The clusters that the placements of a set select.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::constants as names;
use muster_api::placement::PlacementDecision;
use muster_fleet::replicaset::Decision;

use super::{ClusterRow, Fleet, Id};

/// The clusters that one decision of a placement selects.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DecisionLine {
    placement: String,
    clusters: Vec<String>,
}

impl DecisionLine {
    /// Summarizes a decision.
    pub fn read(decision: &PlacementDecision) -> Self {
        let labels = decision.metadata.labels.as_ref();
        let placement = labels.and_then(|it| it.get(names::PLACEMENT_LABEL));
        Self {
            placement: placement.cloned().unwrap_or_default(),
            clusters: Decision::read(decision).clusters,
        }
    }
}

impl Fleet {
    /// Returns whether the report needs the decisions.
    pub fn needs_decisions(&self) -> bool {
        let mut sets = self.sets.values();
        sets.any(|it| it.has_unserved || it.summed_release().is_some())
    }

    /// Returns the clusters that a set selects.
    pub(super) fn selected(&self, id: &Id) -> BTreeSet<&str> {
        let placements = &self.sets[id].placements;
        let decisions = self.decisions.iter();
        let own = decisions.filter(|(key, it)| key.0 == id.0 && placements.contains(&it.placement));
        let clusters = own.flat_map(|it| &it.1.clusters);
        clusters.map(String::as_str).collect()
    }

    /// Adds the selected clusters without a work, for these sets by their owner labels.
    pub(super) fn add_unserved<'a>(
        &'a self,
        sets: &BTreeMap<String, &'a Id>,
        rows: &mut BTreeMap<&'a str, ClusterRow>,
    ) {
        let mut all = BTreeSet::new();
        for &id in sets.values().filter(|id| self.sets[**id].has_unserved) {
            let mut selected = self.selected(id);
            for cluster in self.alike.get(id).into_iter().flat_map(|it| &it.clusters) {
                selected.remove(cluster.as_str());
            }
            all.extend(selected.into_iter().map(|it| (id, it)));
        }
        for ((cluster, _), work) in &self.works {
            if let Some(id) = sets.get(&work.owner) {
                all.remove(&(*id, cluster.as_str()));
            }
        }
        for (id, cluster) in all {
            let row = rows
                .entry(cluster)
                .or_insert_with(|| ClusterRow::new(cluster, self.clusters.get(cluster)));
            self.sets[id].compare(id, None, row);
        }
    }
}
