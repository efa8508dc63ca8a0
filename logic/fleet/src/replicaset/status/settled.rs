//! Decides whether a rollout with failed clusters can still make progress.

use muster_api::replicaset::ManifestWorkReplicaSetSummary;

/// A rollout that has failed clusters, but has neither been aborted nor rolled back.
#[derive(Debug)]
pub(crate) struct FailingRollout {
    pub(crate) activity: Activity,
    pub(crate) has_deadline: bool,
    /// The clusters that have timed out, cannot be rendered or have gone back alone.
    pub(crate) given_up: i64,
    pub(crate) counts: ManifestWorkReplicaSetSummary,
}

/// What a rollout does about its remaining clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activity {
    Running,
    /// It goes on after a gate, a soak time or a deadline.
    Waiting,
    /// A user has paused it, or its plan is invalid.
    Paused,
    /// Too many clusters have failed.
    Stopped,
    /// Every cluster has a result.
    Finished,
}

impl FailingRollout {
    /// Returns whether no further progress is expected.
    ///
    /// A failed cluster counts as in progress until its deadline. Without a deadline, the failure
    /// is final once no other cluster is in progress.
    pub(crate) fn is_settled(&self) -> bool {
        let counts = &self.counts;
        let unapplied = counts.desired_total.max(counts.updated) - counts.applied;
        let final_failures = if self.has_deadline {
            self.given_up
        } else {
            counts.degraded
        };
        let has_all_results = counts.updated - counts.available <= final_failures;
        match self.activity {
            Activity::Stopped => true,
            Activity::Waiting => false,
            Activity::Running => unapplied <= 0 && has_all_results,
            Activity::Paused => counts.updated - counts.applied <= self.given_up && has_all_results,
            // In the counts, a cluster that finished and then went offline looks unfinished.
            Activity::Finished => unapplied <= self.given_up,
        }
    }
}
