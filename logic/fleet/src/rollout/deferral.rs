//! The clusters that a rollout passes over, because they are offline or outside their window,
//! or paused.

use std::collections::BTreeSet;

use jiff::Timestamp;
use muster_api::ClusterName;

use super::cluster::ClusterState;
use super::engine::Rollout;
use super::member::Absence;
use super::phase::RolloutPhase;

impl Rollout {
    /// Records what the rollout does not expect of a cluster. When that ends, the cluster waits for
    /// a slot, or gets a new deadline if it has the template.
    pub fn set_absence(&mut self, cluster: &str, absence: Absence, now: Timestamp) {
        let member = self.members.get_mut(cluster);
        let Some(member) = member.filter(|it| it.absence != absence) else {
            return;
        };
        member.absence = absence;
        if member.report.is_none() {
            return self.wait_for_template(cluster);
        }
        if (member.phase == RolloutPhase::Deferred) != absence.defers_result {
            self.judge_again(cluster, now);
        }
    }

    /// Pauses or resumes a cluster. A result from before the pause stands.
    pub fn hold(&mut self, cluster: &str, held: bool, now: Timestamp) {
        let member = self.members.get_mut(cluster);
        let Some(member) = member.filter(|it| it.held != held) else {
            return;
        };
        member.held = held;
        // A started cluster can still be held until its work has the template.
        if member.report.is_none() && member.phase != RolloutPhase::RolledBack {
            return self.wait_for_template(cluster);
        }
        self.judge_again(cluster, now);
    }

    /// Updates the phase of a cluster that has the template, and has left or returned.
    fn judge_again(&mut self, cluster: &str, now: Timestamp) {
        let Some(member) = self.members.get_mut(cluster) else {
            return;
        };
        if matches!(member.phase, RolloutPhase::Deferred | RolloutPhase::Held) {
            (member.returned, member.interrupted) = (Some(now), None);
        }
        let (phase, since, wake) = (member.phase, member.since, member.wake);
        // Judging a cluster that was given up would give it a deadline.
        let has_result = match member.phase {
            RolloutPhase::Succeeded | RolloutPhase::RolledBack => true,
            RolloutPhase::TimedOut => member.state() == ClusterState::Failed,
            _ => false,
        };
        if has_result {
            // A pause also decides whether the cluster counts as lost.
            self.set_phase(cluster, phase, since, wake);
        } else {
            self.update_phase(cluster, since, now);
        }
    }

    /// Takes a cluster out of the rollout because it has gone back, or lets it wait again.
    pub fn set_rolled_back(&mut self, cluster: &str, is_rolled_back: bool) {
        let member = self.members.get_mut(cluster);
        let changes = |phase| (phase == RolloutPhase::RolledBack) != is_rolled_back;
        let Some(member) = member.filter(|it| changes(it.phase)) else {
            return;
        };
        (member.report, member.started) = (None, None);
        let phase = if is_rolled_back {
            RolloutPhase::RolledBack
        } else {
            member.phase_without_template()
        };
        self.set_phase(cluster, phase, None, None);
    }

    /// Returns the clusters in phase [`RolloutPhase::Deferred`].
    pub const fn deferred(&self) -> &BTreeSet<ClusterName> {
        &self.deferred
    }

    /// Returns the clusters in phase [`RolloutPhase::Held`].
    pub const fn held(&self) -> &BTreeSet<ClusterName> {
        &self.held
    }

    /// Returns the stages with a deferred or paused cluster that does not have the template.
    pub fn skipped_stages(&self) -> impl Iterator<Item = usize> {
        let from = |stage| {
            let mut rest = self.skipped.range((stage, ClusterName::default())..);
            rest.next().map(|(stage, _)| *stage)
        };
        std::iter::successors(from(0), move |stage| from(stage + 1))
    }

    /// Returns the clusters that have been deferred, paused or failing since the last call, and the late
    /// ones that have got a result.
    pub fn take_late_changes(&mut self) -> BTreeSet<ClusterName> {
        std::mem::take(&mut self.late_changes)
    }
}
