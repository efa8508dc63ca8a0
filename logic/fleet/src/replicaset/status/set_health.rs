//! Classifies sets by health, for metrics.

use std::time::Duration;

use muster_api::constants as names;

use super::draft::StatusDraft;
use super::verdict::Verdict;

/// Time without a change in cluster counts after which a rollout is stalled. A work may contain a
/// Deployment, so this is three times a Deployment's ten-minute progress deadline.
pub const STALLED_AFTER: Duration = Duration::from_secs(30 * 60);

/// The overall health of a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SetHealth {
    /// No cluster is selected.
    Empty,
    /// Rolled out, with every work available.
    Ready,
    /// Rolling out.
    Progressing,
    /// Paused by a user, or waiting for a soak time or deadline.
    Paused,
    /// Rolling out, but unchanged for [`STALLED_AFTER`].
    Stalled,
    /// A work is degraded or has timed out.
    Failed,
}

impl SetHealth {
    /// Classifies a set by its status and by how long its cluster counts have been unchanged.
    pub fn from_status(status: &StatusDraft, unchanged_for: Duration) -> Self {
        let is_paused = status.conditions.iter().any(|condition| {
            condition.kind == names::MANIFEST_WORK_REPLICA_SET_CONDITION_PROGRESSING
                && condition.reason == names::REASON_PAUSED
        });
        match status.verdict {
            Verdict::Unplaced => Self::Empty,
            Verdict::Ready => Self::Ready,
            Verdict::Rolling if is_paused => Self::Paused,
            Verdict::Rolling | Verdict::Deleting if unchanged_for >= STALLED_AFTER => Self::Stalled,
            Verdict::Rolling | Verdict::Deleting => Self::Progressing,
            _ => Self::Failed,
        }
    }

    /// Returns the metric label value.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ready => "Ready",
            Self::Progressing => "Progressing",
            Self::Paused => "Paused",
            Self::Stalled => "Stalled",
            Self::Failed => "Failed",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replicaset::{ConditionDraft, SummaryDraft};

    fn status(verdict: Verdict, reason: &'static str) -> StatusDraft {
        StatusDraft {
            generation: 1,
            summary: SummaryDraft::default(),
            placements: Vec::new(),
            conditions: vec![ConditionDraft {
                kind: names::MANIFEST_WORK_REPLICA_SET_CONDITION_PROGRESSING,
                status: true,
                reason,
                message: String::new(),
            }],
            verdict,
            phase: verdict.phase(),
            message: String::new(),
            feedback: Vec::new(),
            rollout: None,
            blockers: Vec::new(),
            releases: Vec::new(),
            unselected: 0,
            waits_for: None,
        }
    }

    #[test]
    fn only_progressing_sets_stall() {
        let rolling = names::REASON_ROLLING_OUT_TO_CLUSTERS;
        let paused = names::REASON_PAUSED;
        for (verdict, reason, soon, late) in [
            (Verdict::Unplaced, rolling, "Empty", "Empty"),
            (Verdict::Ready, rolling, "Ready", "Ready"),
            (Verdict::RolledBack, rolling, "Failed", "Failed"),
            (
                Verdict::Failing { is_final: false },
                paused,
                "Failed",
                "Failed",
            ),
            (Verdict::Rolling, paused, "Paused", "Paused"),
            (Verdict::Rolling, rolling, "Progressing", "Stalled"),
        ] {
            let status = status(verdict, reason);
            let moment = Duration::from_secs(1);
            let labels = [STALLED_AFTER.saturating_sub(moment), STALLED_AFTER]
                .map(|unchanged_for| SetHealth::from_status(&status, unchanged_for).as_str());
            assert_eq!(labels, [soon, late], "{verdict:?} {reason}");
        }
    }
}
