//! The one word for a set, and for a cluster, that every view shows.

use std::fmt;

use muster_api::replicaset::WaitsFor;
use muster_contract::freeze;
use serde::{Deserialize, Serialize};

use super::cluster_phase::{ClusterPhase, ClusterStatus};
use super::counts::Counts;
use super::rollout_summary::RolloutSummary;
use super::verdict::Verdict;
use crate::release::State;
use crate::replicaset::ReplicaSet;

/// How a cluster does, from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClusterState {
    /// It is healthy, and has the newest release.
    #[default]
    Ok,
    /// It has yet to get a release.
    Behind,
    /// A change is under way there.
    Waiting,
    /// A user keeps changes from it.
    Paused,
    /// Its agent is offline, or its status cannot be read.
    Unknown,
    /// Something fails there.
    Failed,
}

impl fmt::Display for ClusterState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}").to_lowercase())
    }
}

/// Where a set stands, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
#[allow(missing_docs, reason = "users see these names")]
pub enum SetState {
    RollbackIncomplete,
    RollingBack,
    RolledBack,
    Failed,
    Failing,
    RemovalPending,
    AtAGate,
    Paused,
    Frozen,
    AgentsOffline,
    Waiting,
    Progressing,
    NoClusters,
    Ready,
}

impl ReplicaSet {
    /// Returns whether a removal from clusters, or of objects, waits for an approval.
    fn awaits_removal_approval(&self) -> bool {
        let pending = self.removal.pending();
        self.policy.is_braked || pending.is_some_and(|it| it.until.is_none() && !it.is_move)
    }

    pub(super) fn waits_for(
        &self,
        verdict: Verdict,
        rollout: &RolloutSummary<'_>,
    ) -> Option<WaitsFor> {
        match verdict {
            _ if self.awaits_removal_approval() => Some(WaitsFor::Approval),
            Verdict::Deleting => None,
            _ if self.pause.frozen.contains(freeze::ALL) => Some(WaitsFor::Freeze),
            _ if self.pause.all => Some(WaitsFor::Pause),
            Verdict::Ready | Verdict::Unplaced => None,
            _ if self.is_halted() => None,
            _ => rollout.waits_for(self.unknown.number() > 0),
        }
    }

    pub(in crate::replicaset) fn cluster_state(
        &self,
        status: &ClusterStatus<'_>,
        is_behind: bool,
    ) -> ClusterState {
        use ClusterPhase::{Failed, NotApplied, TimedOut};
        let own = status.work.map(|it| Counts::from_work(it, true));
        // An object that a release has just added is missing for a moment.
        let is_lost = |it: Counts| it.unavailable > 0 && !self.policy.is(State::Rolling);
        if self.offline.contains_key(status.cluster) {
            ClusterState::Unknown
        } else if matches!(status.phase, TimedOut | Failed | NotApplied)
            || self.hub_state.refused_clusters.contains(status.cluster)
            || (self.hub_state.no_room.iter()).any(|it| it.names(status.cluster))
            || self.transit.returned.contains(status.cluster) && self.failure().is_none()
            || own.is_some_and(|it| it.degraded + it.failed > 0 || is_lost(it))
        {
            ClusterState::Failed
        } else if self.pause.affects(status.cluster, is_behind) {
            ClusterState::Paused
        } else if own.is_some_and(|it| it.succeeded == 0) {
            ClusterState::Waiting
        } else if is_behind {
            ClusterState::Behind
        } else {
            ClusterState::Ok
        }
    }

    /// `worst` is the state of the worst cluster.
    pub(super) fn state(&self, worst: ClusterState) -> SetState {
        let verdict = self.verdict();
        let is_removal_pending = self.policy.is_braked || self.removal.pending().is_some();
        match (verdict, self.waits_for(verdict, &self.rollout_summary())) {
            (Verdict::RollbackIncomplete, _) => SetState::RollbackIncomplete,
            (Verdict::RollingBack, _) => SetState::RollingBack,
            (Verdict::RolledBack, _) => SetState::RolledBack,
            _ if self.failure().is_some() => SetState::Failed,
            _ if is_removal_pending && worst != ClusterState::Failed => SetState::RemovalPending,
            (Verdict::Invalid | Verdict::Failing { .. } | Verdict::Stopped { .. }, _) => {
                SetState::Failed
            }
            _ if worst == ClusterState::Failed => SetState::Failing,
            (_, Some(WaitsFor::Approval)) => SetState::AtAGate,
            _ if !self.pause.frozen.is_empty() => SetState::Frozen,
            (_, Some(WaitsFor::Pause)) => SetState::Paused,
            (Verdict::Ready, _) => SetState::Ready,
            (Verdict::Unplaced, _) => SetState::NoClusters,
            _ if worst == ClusterState::Unknown => SetState::AgentsOffline,
            (_, Some(_)) => SetState::Waiting,
            (_, None) => SetState::Progressing,
        }
    }
}
