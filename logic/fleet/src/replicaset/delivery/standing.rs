//! Where the rollouts of a set stand, and each cluster in them.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;

use super::transit::Leg;
use crate::replicaset::ClusterState;
use crate::replicaset::state::{Placement, ReplicaSet};
use crate::rollout::{Rollout, RolloutPhase, Tally, Timing};

impl ReplicaSet {
    /// Returns when the next soak is due to end.
    pub fn next_soak_end(&self) -> Option<Timestamp> {
        let rollouts = self.placements.values().filter_map(|p| p.rollout());
        rollouts.filter_map(|it| Some(it.next_soak_end()?.0)).min()
    }

    /// Returns when the next soak, deadline or gate is due.
    pub(crate) fn rollout_wake_at(&self) -> Option<Timestamp> {
        let rollouts = self.placements.values().filter_map(|p| p.rollout());
        let gates = self
            .placements
            .values()
            .filter_map(|p| p.wait.as_ref()?.wake_at(self.now, self.policy.resumed));
        rollouts.filter_map(Rollout::wake_at).chain(gates).min()
    }

    /// Returns a cluster's phase in the current rollout, or `None` if it is not selected or its
    /// placement cannot roll out.
    pub fn phase_of(&self, cluster: &str) -> Option<RolloutPhase> {
        self.primary_placement(cluster)?
            .rollout()?
            .phase_of(cluster)
    }

    /// Returns for how long the agent of a cluster must see it healthy.
    pub(crate) fn min_success_time(&self, cluster: &str) -> Duration {
        self.place_of(cluster).map_or(Duration::ZERO, |it| {
            let gate = it.placement.gates.confirmed_soak(it.wave);
            it.rollout.timing().soak().max(gate)
        })
    }

    /// Returns when a cluster timed out, if it did.
    pub fn timed_out_at(&self, cluster: &str) -> Option<Timestamp> {
        self.primary_placement(cluster)?
            .rollout()?
            .timed_out_at(cluster)
    }

    /// Returns the cluster counts by phase.
    pub fn tally(&self) -> Tally {
        let mut tally = Tally::default();
        for rollout in self.placements.values().filter_map(|p| p.rollout()) {
            tally.add(&rollout.tally());
        }
        tally
    }

    /// Like [`Self::tally`], but a cluster that is stuck in its rollback, or whose work cannot be
    /// written, counts as failed. Those of a missing placement wait, unless they fail.
    pub fn outcomes(&self) -> Tally {
        let (mut tally, hub) = (self.tally(), &self.hub_state);
        let no_room =
            (hub.no_room.iter()).flat_map(|it| self.clusters().filter(|name| it.names(name)));
        let no_room: Vec<_> = no_room.collect();
        let mut failed: BTreeSet<&str> = hub.refused_clusters.iter().map(String::as_str).collect();
        failed.extend(no_room.iter().map(|it| &**it));
        failed.retain(|it| !self.offline.contains_key(*it));
        for cluster in self.transit.at(Leg::Stuck) {
            if self.phase_of(cluster) == Some(RolloutPhase::RolledBack) {
                failed.insert(&**cluster);
            }
        }
        for cluster in failed {
            if let Some(phase) = self.phase_of(cluster) {
                let slot = tally.slot(phase);
                *slot = slot.saturating_sub(1);
                tally.failed += 1;
            }
        }
        if !self.lacks_placement() {
            return tally;
        }
        for status in self.unplaced_statuses() {
            if self.cluster_state(&status, false) == ClusterState::Failed {
                tally.failed += 1;
            } else {
                tally.waiting += 1;
            }
        }
        tally
    }

    /// Returns the number of started clusters that failed to apply the template.
    pub(crate) fn stuck(&self) -> u32 {
        let rollouts = self.placements.values().filter_map(|p| p.rollout());
        rollouts.map(Rollout::stuck).sum()
    }

    /// Returns the placement that schedules a cluster: the first one that selects it, or else the
    /// stand-in.
    pub(crate) fn primary_placement(&self, cluster: &str) -> Option<&Placement> {
        let names = self
            .template
            .iter()
            .flat_map(|template| &template.placements);
        names
            .filter_map(|reference| self.placements.get(&reference.name))
            .find(|placement| placement.selects(cluster))
            .or_else(|| self.unplaced_in(cluster))
    }

    pub(crate) fn is_held(&self, cluster: &str) -> bool {
        self.pause.clusters.contains(cluster)
    }

    pub(crate) fn timing(&self, cluster: &str) -> Timing {
        let rollout = self.rollout_of(cluster);
        rollout.map(Rollout::timing).unwrap_or_default()
    }

    pub(crate) fn rollout_of(&self, cluster: &str) -> Option<&Rollout> {
        self.primary_placement(cluster).and_then(Placement::order)
    }

    /// Returns whether no rollout judges a cluster, because the spec is refused, no placement
    /// selects it, or its placement cannot roll out.
    pub(crate) fn is_refused_in(&self, cluster: &str) -> bool {
        let has_standby = |it: &Placement| it.standby.is_some();
        self.policy.invalid.is_some() || self.primary_placement(cluster).is_some_and(has_standby)
    }

    /// Returns whether that may be so for any cluster that counts for its release.
    pub(crate) fn is_refused_anywhere(&self) -> bool {
        let mut all = self.placements.values().chain(self.counted_unplaced());
        self.policy.invalid.is_some() || all.any(|it| it.standby.is_some())
    }
}
