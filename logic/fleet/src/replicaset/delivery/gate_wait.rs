//! The wait of a rollout at a closed gate.

use jiff::Timestamp;
use muster_api::Time;
use muster_api::replicaset::GateStatus;

use crate::rollout::{Closed, deadline_end};

/// A rollout at a closed gate.
#[derive(Debug, Clone)]
pub(crate) struct Wait {
    pub(crate) gate: Closed,
    pub(crate) stage: usize,
    /// When the rollout has first come to the gate.
    pub(crate) since: Timestamp,
    pub(crate) deadline_start: Timestamp,
    pub(crate) checked: Timestamp,
    /// When the gate must be checked again. Only a condition is not checked after every change.
    pub(crate) recheck: Option<Timestamp>,
}

impl Wait {
    fn deadline(&self, resumed: Option<Timestamp>) -> Option<Timestamp> {
        Some(deadline_end(
            self.deadline_start,
            self.gate.deadline?,
            resumed,
        ))
    }

    pub(crate) fn is_overdue(&self, now: Timestamp, resumed: Option<Timestamp>) -> bool {
        self.deadline(resumed).is_some_and(|end| end <= now)
    }

    pub(crate) fn wake_at(&self, now: Timestamp, resumed: Option<Timestamp>) -> Option<Timestamp> {
        self.recheck
            .into_iter()
            .chain(self.deadline(resumed))
            .filter(|at| *at > now)
            .min()
    }

    pub(crate) fn status(&self) -> GateStatus {
        GateStatus {
            type_: self.gate.type_.clone(),
            group: self.gate.group.clone(),
            wave: u32::try_from(self.stage).unwrap_or(u32::MAX),
            since: whole_seconds(self.since),
        }
    }
}

/// Rounds down to what an API server stores.
pub(crate) fn whole_seconds(time: Timestamp) -> Time {
    Time(Timestamp::from_second(time.as_second()).unwrap_or(time))
}
