//! The status of a replica set, before it gets its timestamps.

use muster_api::blockers::Blocker;
use muster_api::replicaset::{
    ManifestWorkReplicaSetSummary, ReleaseCount, ReplicaSetPhase, RolloutStatus, WaitsFor,
};

use super::verdict::Verdict;
use crate::replicaset::ResourceSum;

/// A condition without timestamps. The writer keeps the transition time unless the status changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConditionDraft {
    /// Condition type.
    pub kind: &'static str,
    /// `True` or `False`.
    pub status: bool,
    /// Machine-readable reason.
    pub reason: &'static str,
    /// Human-readable message. Empty if upstream's is empty.
    pub message: String,
}

/// Cluster counts for `status.summary`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SummaryDraft {
    /// Clusters with a work, current or not.
    pub total: u32,
    /// Clusters whose current work is `Applied`.
    pub applied: u32,
    /// Clusters whose current work is `Available`.
    pub available: u32,
    /// Clusters whose current work is progressing.
    pub progressing: u32,
    /// Clusters whose current work is `Degraded` or failed to apply.
    ///
    /// Differs from upstream, which does not count apply failures.
    pub degraded: u32,
    /// Selected clusters.
    pub desired_total: u32,
    /// Clusters whose work has the current template.
    pub updated: u32,
}

impl From<SummaryDraft> for ManifestWorkReplicaSetSummary {
    fn from(draft: SummaryDraft) -> Self {
        Self {
            total: draft.total.into(),
            progressing: draft.progressing.into(),
            available: draft.available.into(),
            degraded: draft.degraded.into(),
            applied: draft.applied.into(),
            desired_total: draft.desired_total.into(),
            updated: draft.updated.into(),
        }
    }
}

/// The status of a replica set, without timestamps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusDraft {
    /// The observed generation.
    pub generation: i64,
    /// Sums over all placements.
    pub summary: SummaryDraft,
    /// Name, progress text and counts of each placement, in spec order.
    pub placements: Vec<(String, String, SummaryDraft)>,
    /// Conditions, in a fixed order.
    pub conditions: Vec<ConditionDraft>,
    /// Where the set stands.
    pub verdict: Verdict,
    /// The phase of that verdict.
    pub phase: Option<ReplicaSetPhase>,
    /// One-line summary.
    pub message: String,
    /// Aggregated feedback.
    pub feedback: Vec<ResourceSum>,
    /// The waves, and what comes next.
    pub rollout: Option<RolloutStatus>,
    /// What holds the set up and does not show in its works.
    pub blockers: Vec<Blocker>,
    /// What runs where.
    pub releases: Vec<ReleaseCount>,
    /// The clusters that have a work, and that the summary leaves out.
    pub unselected: u32,
    /// What keeps the rollout from going on.
    pub waits_for: Option<WaitsFor>,
}
