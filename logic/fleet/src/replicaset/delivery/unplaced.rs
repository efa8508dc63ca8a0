//! The clusters that keep their works because a placement is missing or undecided.
//!
//! They get no release, but are still judged and go back, as under a refused spec. Nothing that outlasts
//! a restart has their groups, so they are one wave of an unknown stage.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_api::ClusterName;

use super::stages::Stages;
use crate::replicaset::inputs::{PlacementFacts, PlacementRef};
use crate::replicaset::state::{Placement, Replan, ReplicaSet};
use crate::rollout::{Group, Groups, Rollout};

impl ReplicaSet {
    /// Returns the first placement that is missing or undecided, if a cluster may have to go back.
    fn first_undecided(&self) -> Option<&PlacementRef> {
        let (references, releases) = (&self.template.as_ref()?.placements, &self.policy.releases);
        let found = references.iter().find(|reference| {
            let placement = self.placements.get(&reference.name);
            placement.is_some_and(|it| !it.is_decided())
        })?;
        let goes_back = (releases.iter()).any(|record| record.all().any(|it| it.goes_back));
        (self.policy.fails || goes_back).then_some(found)
    }

    /// Returns a placement that stands in for it, with the clusters that have a work and are not selected.
    pub(super) fn new_unplaced(&self) -> Option<Placement> {
        let reference = self.first_undecided()?;
        let valid = reference.strategy.as_ref().ok();
        let strategy = valid.or(reference.salvaged.as_ref())?;
        let clusters: BTreeSet<_> = (self.works.iter())
            .filter(|(key, it)| !it.facts.deleting && !self.is_selected(&key.cluster))
            .map(|(key, _)| key.cluster.clone())
            .collect();
        if clusters.is_empty() {
            return None;
        }
        // No mandatory group has this index.
        let (index, name) = (-1, String::new());
        let groups = Groups::from([(Group { index, name }, clusters.clone())]);
        let standby = Rollout::new(strategy, &groups)
            .with_default_soak(self.policy.default_soak)
            .resumed_at(self.policy.resumed);
        Some(Placement {
            facts: Some(Arc::new(PlacementFacts {
                clusters,
                ..PlacementFacts::default()
            })),
            standby: Some(standby),
            stages: Stages::unknown(),
            ..Placement::default()
        })
    }

    /// Returns that stand-in, if it has this cluster.
    pub(super) fn unplaced_in(&self, cluster: &str) -> Option<&Placement> {
        self.unplaced.as_ref().filter(|it| it.selects(cluster))
    }

    /// Asks for a new plan if the stand-in lacks a cluster, as when a work was still being created.
    pub(crate) fn notice_unplaced(&mut self, cluster: &ClusterName) {
        if self.first_undecided().is_some()
            && self.primary_placement(cluster).is_none()
            && self.first_work(cluster).is_some()
        {
            self.replan.get_or_insert(Replan::Clusters);
        }
    }
}
