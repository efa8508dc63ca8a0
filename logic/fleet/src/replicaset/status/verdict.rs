//! Where a set stands. Its conditions, phase, exit codes, notifications and metrics follow from this.

use muster_api::conditions::{self, TRUE};
use muster_api::constants as names;
use muster_api::replicaset::ReplicaSetPhase;

use muster_api::replicaset::ManifestWorkReplicaSetStatus;

/// The verdict on a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// It is being deleted.
    Deleting,
    /// A placement is missing, or no cluster is selected.
    Unplaced,
    /// An option is invalid, so nothing is written.
    Invalid,
    /// Clusters get the release, or wait for it.
    Rolling,
    /// Every cluster is ready, except those that will follow.
    Ready,
    /// Clusters fail, but the release has not.
    Failing {
        /// Whether no further progress is expected.
        is_final: bool,
    },
    /// The release has failed, and its clusters keep it.
    Stopped {
        /// False while the hub has yet to read the revisions to go back to, or waits for agents to
        /// undo a takeover.
        is_final: bool,
    },
    /// The release has failed, and its clusters are going back.
    RollingBack,
    /// They have, except those that will follow.
    RolledBack,
    /// Some of them could not.
    RollbackIncomplete,
}

impl Verdict {
    /// Reads the verdict that a hub has written, from the conditions that every CRD keeps.
    pub fn read(status: &ManifestWorkReplicaSetStatus) -> Option<Self> {
        let find = |kind| conditions::find(&status.conditions, kind);
        let progressing = find(names::MANIFEST_WORK_REPLICA_SET_CONDITION_PROGRESSING)?;
        let ready = find(names::MANIFEST_WORK_REPLICA_SET_CONDITION_READY)?;
        let settled = find(names::MANIFEST_WORK_REPLICA_SET_CONDITION_SETTLED);
        let is_final = settled.is_some_and(|it| it.status == TRUE);
        let is_incomplete =
            settled.is_some_and(|it| it.reason == names::REASON_ROLLBACK_INCOMPLETE);
        Some(match &*progressing.reason {
            _ if ready.status == TRUE => Self::Ready,
            names::REASON_DELETING => Self::Deleting,
            names::REASON_PLACEMENT_DECISION_NOT_FOUND | names::REASON_PLACEMENT_DECISION_EMPTY => {
                Self::Unplaced
            }
            names::REASON_NOT_AS_EXPECTED => Self::Invalid,
            names::REASON_ROLLOUT_FAILED => Self::Stopped { is_final },
            names::REASON_ROLLING_BACK => Self::RollingBack,
            names::REASON_ROLLED_BACK if is_incomplete => Self::RollbackIncomplete,
            names::REASON_ROLLED_BACK => Self::RolledBack,
            _ if settled.is_some() || status.phase == Some(ReplicaSetPhase::Failed) => {
                Self::Failing { is_final }
            }
            _ => Self::Rolling,
        })
    }

    /// Returns `status.phase`.
    pub const fn phase(self) -> Option<ReplicaSetPhase> {
        match self {
            Self::Unplaced => None,
            Self::Deleting | Self::Rolling => Some(ReplicaSetPhase::Progressing),
            Self::Ready => Some(ReplicaSetPhase::Ready),
            _ => Some(ReplicaSetPhase::Failed),
        }
    }

    /// Returns whether the release has failed or was aborted.
    pub const fn has_release_failed(self) -> bool {
        matches!(self, Self::Stopped { .. }) || self.has_gone_back()
    }

    /// Returns whether the clusters of the release have gone back, or are going.
    pub const fn has_gone_back(self) -> bool {
        matches!(
            self,
            Self::RollingBack | Self::RolledBack | Self::RollbackIncomplete
        )
    }

    /// Returns whether the set has failed, and waiting does not help.
    pub const fn is_final_failure(self) -> bool {
        match self {
            Self::Failing { is_final } | Self::Stopped { is_final } => is_final,
            Self::Invalid | Self::RolledBack | Self::RollbackIncomplete => true,
            _ => false,
        }
    }

    /// Returns the reason of the condition `Settled`, if the set has that.
    pub(crate) fn settled_reason(self) -> Option<&'static str> {
        (self.phase() == Some(ReplicaSetPhase::Failed)).then_some(match self {
            Self::RollbackIncomplete => names::REASON_ROLLBACK_INCOMPLETE,
            _ if self.is_final_failure() => names::REASON_FAILURE_IS_FINAL,
            _ => names::REASON_RESULT_PENDING,
        })
    }
}
