//! The per-cluster status of a set, for display.

use std::collections::BTreeSet;

use jiff::Timestamp;
use muster_api::ClusterName;
use serde::Serialize;

use crate::replicaset::delivery::transit::Leg;
use crate::replicaset::state::Course;
use crate::replicaset::{ReplicaSet, Value, WorkFacts, WorkKey};
use crate::rollout::{RolloutPhase, Truth, cluster_state};

/// The user-facing phase of a cluster in a rollout, ordered worst first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ClusterPhase {
    /// Missed its deadline.
    TimedOut,
    /// Failed, but may still recover before its deadline.
    Failed,
    /// Has got the release, and has gone back from it.
    RolledBack,
    /// The template could not be rendered or applied.
    NotApplied,
    /// The agent is offline, so its last status may be stale.
    Away,
    /// Applied, but not available yet.
    Progressing,
    /// Started, but no status has arrived yet.
    Started,
    /// Succeeded, but `minSuccessTime` has not elapsed yet.
    Soaking,
    /// Paused before it started.
    Held,
    /// Offline or outside its maintenance window, and will follow.
    Deferred,
    /// Not started yet, or the placement cannot roll out.
    Waiting,
    /// Never got the release that is rolled back.
    Earlier,
    /// Finished successfully.
    Succeeded,
}

/// The status of one cluster of a set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterStatus<'a> {
    /// Cluster name.
    pub cluster: &'a str,
    /// Current phase.
    pub phase: ClusterPhase,
    /// When the phase began, if known.
    pub since: Option<Timestamp>,
    /// The cluster's first live work by name, if any.
    pub work: Option<&'a WorkFacts>,
}

impl<'a> ClusterStatus<'a> {
    /// Returns the work's feedback as tuples of `resource/name`, value name and value.
    pub fn values(&self) -> impl Iterator<Item = (String, &'a str, &'a Value)> {
        let resources = self
            .work
            .into_iter()
            .flat_map(|work| work.report.resources());
        resources.flat_map(|(resource, values)| {
            let object = format!("{}/{}", resource.resource, resource.name);
            values.map(move |(name, value)| (object.clone(), name, value))
        })
    }
}

impl ReplicaSet {
    /// Returns every cluster that is selected or has a work, worst phase first, then by name.
    /// Costs O(clusters log clusters).
    pub fn cluster_statuses(&self) -> Vec<ClusterStatus<'_>> {
        let mut seen = BTreeSet::new();
        let mut all = Vec::new();
        let references = self
            .template
            .iter()
            .flat_map(|template| &template.placements);
        for reference in references {
            let Some((placement, facts)) = self
                .placements
                .get(&reference.name)
                .and_then(|placement| Some((placement, placement.facts.as_ref()?)))
            else {
                continue;
            };
            for cluster in facts
                .clusters
                .iter()
                .filter(|cluster| seen.insert(&***cluster))
            {
                let rollout_phase = placement
                    .rollout()
                    .and_then(|rollout| rollout.phase_of(cluster));
                let names = placement.works.get(&**cluster).into_iter().flatten();
                let work = names.filter_map(|name| {
                    let key = WorkKey {
                        cluster: cluster.clone(),
                        name: name.clone(),
                    };
                    self.work(&key).filter(|work| !work.deleting)
                });
                all.push(self.cluster_status(cluster, rollout_phase, work.into_iter().next()));
            }
        }
        all.extend(self.unplaced_statuses());
        all.sort_by_key(|status| (status.phase, status.cluster));
        all
    }

    /// Returns the clusters that have a work and are not selected.
    pub(in crate::replicaset) fn unplaced_statuses(&self) -> Vec<ClusterStatus<'_>> {
        let placed = self.placements.values().flat_map(|it| it.works.keys());
        let with_work = placed.chain(self.orphans.iter().map(|it| &it.cluster));
        let clusters: BTreeSet<&ClusterName> =
            with_work.filter(|it| !self.is_selected(it)).collect();
        let mut all = Vec::new();
        for cluster in clusters {
            let work = self.first_work(cluster);
            if work.is_some() {
                all.push(self.cluster_status(cluster, None, work));
            }
        }
        all
    }

    fn cluster_status<'a>(
        &'a self,
        cluster: &'a str,
        rollout_phase: Option<RolloutPhase>,
        work: Option<&'a WorkFacts>,
    ) -> ClusterStatus<'a> {
        let is_current = |work: &&WorkFacts| {
            self.template
                .as_ref()
                .is_some_and(|it| self.inputs.is_current(it, cluster, work))
        };
        let current = work.filter(is_current);
        let apply_failed_at = current.and_then(|work| {
            let applied = work.conditions.applied?;
            let seen = applied.observed_generation;
            let observed = seen.is_none_or(|seen| seen == work.generation);
            (observed && applied.status == Truth::False).then_some(applied.transition)
        });
        let since = current.and_then(|work| cluster_state(work.generation, &work.conditions).1);
        let stage = self.transit.get(cluster).map(|it| it.leg);
        let goes_back = matches!(self.course(), Course::Back { .. });
        let (phase, since) = match rollout_phase {
            _ if stage == Some(Leg::Stuck) => (ClusterPhase::NotApplied, None),
            Some(RolloutPhase::RolledBack) => {
                (ClusterPhase::RolledBack, work.and_then(|it| it.started))
            }
            _ if goes_back && work.is_some() && current.is_none() => (ClusterPhase::Earlier, None),
            Some(RolloutPhase::Deferred) => {
                (ClusterPhase::Deferred, self.offline.get(cluster).copied())
            }
            _ if self.unrendered.contains_key(cluster) => (ClusterPhase::NotApplied, None),
            Some(RolloutPhase::TimedOut) => (ClusterPhase::TimedOut, self.timed_out_at(cluster)),
            Some(RolloutPhase::Failed) => (ClusterPhase::Failed, since),
            _ if apply_failed_at.is_some() => (ClusterPhase::NotApplied, apply_failed_at),
            // Being offline does not matter until the cluster has started.
            Some(RolloutPhase::Waiting) | None => (ClusterPhase::Waiting, None),
            Some(RolloutPhase::Held) => (ClusterPhase::Held, None),
            _ if self.offline.contains_key(cluster) => {
                (ClusterPhase::Away, self.offline.get(cluster).copied())
            }
            Some(RolloutPhase::Started) => {
                (ClusterPhase::Started, current.and_then(|work| work.started))
            }
            Some(RolloutPhase::Progressing) => (ClusterPhase::Progressing, since),
            Some(RolloutPhase::Soaking) => (ClusterPhase::Soaking, since),
            Some(RolloutPhase::Succeeded) => (ClusterPhase::Succeeded, since),
        };
        ClusterStatus {
            cluster,
            phase,
            since,
            work,
        }
    }
}
