//! The phases of a cluster in a rollout, and the reports that they follow from.

use jiff::Timestamp;

use super::cluster::ClusterState;

/// A cluster's progress, as reported by a work with the current template.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Report {
    /// The cluster's state.
    pub state: ClusterState,
    /// When it entered that state, if known.
    pub since: Option<Timestamp>,
    /// When the work received the template, if known.
    pub started: Option<Timestamp>,
    /// Whether the template has replaced pods there.
    pub has_replaced_pods: bool,
    /// The soak time that its agent has yet to confirm.
    pub observed_seconds: Option<u32>,
    /// Whether the cluster was deferred, and has not caught up yet.
    pub is_late: bool,
    /// Whether its agent holds the template after a restore. It then has no deadline.
    pub is_held: bool,
}

/// The phase of a cluster as the rollout scheduler tracks it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RolloutPhase {
    /// Not started yet.
    Waiting,
    /// Paused or frozen before it had a result. The rollout goes on without it.
    Held,
    /// Offline or outside its maintenance window. It has no slot and no deadline, and follows later.
    Deferred,
    /// Started, but the work is not applied yet.
    Started,
    /// Applied and in progress.
    Progressing,
    /// Failed, but may still recover before its deadline.
    Failed,
    /// Succeeded, but `minSuccessTime` has not elapsed yet.
    Soaking,
    /// Finished successfully.
    Succeeded,
    /// Missed its deadline, or was [given up](super::Rollout::give_up).
    TimedOut,
    /// Has got the template, and has gone back from it.
    RolledBack,
}

impl RolloutPhase {
    /// Returns whether the rollout has reached the cluster, so its work should have the template.
    pub const fn has_started(self) -> bool {
        !matches!(self, Self::Waiting | Self::Held | Self::Deferred)
    }

    /// Returns whether the cluster has started and its result is still pending.
    pub(super) const fn is_in_flight(self) -> bool {
        matches!(self, Self::Started | Self::Progressing)
    }

    /// Returns whether the cluster has failed, or missed its deadline.
    pub const fn is_failing(self) -> bool {
        matches!(self, Self::Failed | Self::TimedOut)
    }

    pub(super) const fn is_active(self) -> bool {
        matches!(self, Self::Progressing | Self::Failed | Self::Soaking)
    }
}

/// Cluster counts by [`RolloutPhase`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "fields mirror the phases")]
pub struct Tally {
    pub waiting: u32,
    pub held: u32,
    pub deferred: u32,
    pub started: u32,
    pub progressing: u32,
    pub failed: u32,
    pub soaking: u32,
    pub succeeded: u32,
    pub timed_out: u32,
    pub rolled_back: u32,
}

impl Tally {
    pub(crate) fn slot(&mut self, phase: RolloutPhase) -> &mut u32 {
        match phase {
            RolloutPhase::Waiting => &mut self.waiting,
            RolloutPhase::Held => &mut self.held,
            RolloutPhase::Deferred => &mut self.deferred,
            RolloutPhase::RolledBack => &mut self.rolled_back,
            RolloutPhase::Started => &mut self.started,
            RolloutPhase::Progressing => &mut self.progressing,
            RolloutPhase::Failed => &mut self.failed,
            RolloutPhase::Soaking => &mut self.soaking,
            RolloutPhase::Succeeded => &mut self.succeeded,
            RolloutPhase::TimedOut => &mut self.timed_out,
        }
    }

    /// Adds the counts of another rollout.
    pub const fn add(&mut self, other: &Self) {
        self.waiting += other.waiting;
        self.held += other.held;
        self.deferred += other.deferred;
        self.rolled_back += other.rolled_back;
        self.started += other.started;
        self.progressing += other.progressing;
        self.failed += other.failed;
        self.soaking += other.soaking;
        self.succeeded += other.succeeded;
        self.timed_out += other.timed_out;
    }
}
