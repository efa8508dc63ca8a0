//! The moments of a rollout that are worth a notification.

use muster_api::conditions::find;
use muster_api::constants as names;
use muster_api::replicaset::GateStatus;
use serde::Serialize;

use super::progress::pending_removal;
use super::verdict::Verdict;
use muster_api::replicaset::ManifestWorkReplicaSetStatus;

/// A moment of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Milestone {
    /// A release has started.
    Started,
    /// A gate holds it back.
    Gate,
    /// It has stalled.
    Failed,
    /// Clusters are returning to an earlier revision.
    RollingBack,
    /// They have.
    RolledBack,
    /// It is ready.
    Done,
    /// A removal from many clusters is announced.
    RemovalPending,
}

impl Milestone {
    const fn is_failure(self) -> bool {
        matches!(self, Self::Failed | Self::RollingBack | Self::RolledBack)
    }
}

/// Finds the milestones in the statuses of one set. A set that loses and regains its readiness has
/// none.
#[derive(Debug, Default)]
pub struct Milestones {
    release: Option<u32>,
    last: Option<(Milestone, Option<GateStatus>)>,
    is_removal_pending: bool,
}

impl Milestones {
    /// Returns the milestones that a new status of this release passes.
    pub fn observe(
        &mut self,
        release: u32,
        status: &ManifestWorkReplicaSetStatus,
    ) -> Vec<Milestone> {
        let mut passed = Vec::new();
        if self.release.replace(release) != Some(release) {
            self.last = None;
            passed.push(Milestone::Started);
        }
        let was_pending = self.is_removal_pending;
        self.is_removal_pending = pending_removal(status).is_some();
        if self.is_removal_pending && !was_pending {
            passed.push(Milestone::RemovalPending);
        }
        let gate = status.rollout.as_ref().and_then(|it| it.gate.clone());
        let stalled = find(
            &status.conditions,
            names::MANIFEST_WORK_REPLICA_SET_CONDITION_STALLED,
        );
        let had_failed = self
            .last
            .as_ref()
            .is_some_and(|(last, _)| last.is_failure());
        let reached = match Verdict::read(status) {
            Some(Verdict::RolledBack) if gate.is_some() => Milestone::Gate,
            Some(Verdict::RollingBack) => Milestone::RollingBack,
            Some(Verdict::RolledBack | Verdict::RollbackIncomplete) => Milestone::RolledBack,
            _ if stalled.is_some() => Milestone::Failed,
            _ if gate.is_some() => Milestone::Gate,
            Some(Verdict::Ready) => Milestone::Done,
            _ => {
                self.last.take_if(|_| had_failed);
                return passed;
            }
        };
        let state = Some((reached, gate));
        if self.last != state {
            self.last = state;
            let skipped_failure =
                reached.is_failure() && reached != Milestone::Failed && !had_failed;
            passed.extend(skipped_failure.then_some(Milestone::Failed));
            passed.push(reached);
        }
        passed
    }
}
