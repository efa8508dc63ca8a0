//! The clusters that have a work and are not selected: a placement is missing or undecided, or their
//! removal waits.
//!
//! They get no release, but keep their deadlines and go back, as under a refused spec. Nothing that outlasts
//! a restart has their groups, so they are one wave of an unknown stage.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_api::ClusterName;

use super::stages::Stages;
use crate::replicaset::inputs::{PlacementFacts, PlacementRef};
use crate::replicaset::state::{Placement, Replan, ReplicaSet};
use crate::rollout::{Group, Groups, Rollout};

impl ReplicaSet {
    /// Returns the first placement that is missing or undecided.
    fn first_undecided(&self) -> Option<&PlacementRef> {
        self.template.as_ref()?.placements.iter().find(|reference| {
            let placement = self.placements.get(&reference.name);
            placement.is_some_and(|it| !it.is_decided())
        })
    }

    fn may_go_back(&self) -> bool {
        let mut records = self.policy.releases.iter();
        self.policy.fails || records.any(|record| record.all().any(|it| it.goes_back))
    }

    /// Returns a placement that stands in for theirs, if they may have to go back.
    pub(super) fn new_unplaced(&self) -> Option<Placement> {
        let template = self.template.as_ref().filter(|_| self.may_go_back())?;
        let reference = self.first_undecided().or(template.placements.first())?;
        let valid = reference.strategy.as_ref().ok();
        let strategy = valid.or(reference.salvaged.as_ref())?;
        let clusters: BTreeSet<_> = (self.doubtful_clusters())
            .filter(|it| !self.is_selected(it) && self.first_work(it).is_some())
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
    pub(in crate::replicaset) fn unplaced_in(&self, cluster: &str) -> Option<&Placement> {
        self.unplaced.as_ref().filter(|it| it.selects(cluster))
    }

    /// Returns that stand-in, if its clusters may still be selected, and so count for their release. A
    /// cluster that a user has taken out must not fail the release for the others.
    pub(super) fn counted_unplaced(&self) -> Option<&Placement> {
        (self.unplaced.as_ref()).filter(|_| self.first_undecided().is_some())
    }

    /// Asks for a new plan if the stand-in lacks a cluster, as when a work was still being created.
    pub(crate) fn notice_unplaced(&mut self, cluster: &ClusterName) {
        if self.primary_placement(cluster).is_none()
            && self.may_go_back()
            && self.first_work(cluster).is_some()
        {
            self.replan.get_or_insert(Replan::Clusters);
        }
    }
}
