//! The wait of a rollout at a closed gate.

use jiff::Timestamp;
use muster_api::Time;
use muster_api::replicaset::GateStatus;

use crate::rollout::Closed;

/// A rollout at a closed gate.
#[derive(Debug, Clone)]
pub(super) struct Wait {
    pub(super) gate: Closed,
    pub(super) stage: usize,
    pub(super) since: Timestamp,
    pub(super) checked: Timestamp,
    /// When the gate must be checked again, if anything could have opened it.
    pub(super) recheck: Option<Timestamp>,
}

impl Wait {
    fn deadline(&self) -> Option<Timestamp> {
        self.since.checked_add(self.gate.deadline?).ok()
    }

    pub(super) fn is_overdue(&self, now: Timestamp) -> bool {
        self.deadline().is_some_and(|deadline| deadline <= now)
    }

    pub(super) fn wake_at(&self, now: Timestamp) -> Option<Timestamp> {
        self.recheck
            .into_iter()
            .chain(self.deadline())
            .filter(|at| *at > now)
            .min()
    }

    pub(super) fn status(&self) -> GateStatus {
        GateStatus {
            type_: self.gate.type_.clone(),
            group: self.gate.group.clone(),
            since: whole_seconds(self.since),
        }
    }
}

/// Rounds down to what an API server stores.
pub(super) fn whole_seconds(time: Timestamp) -> Time {
    Time(Timestamp::from_second(time.as_second()).unwrap_or(time))
}
