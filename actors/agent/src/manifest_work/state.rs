//! The state machine of a work's actor. At most one pass or report runs at a time.
//!
//! ```text
//!  Reconciling ◄──► Idle ◄──► Reporting
//!       │            │            │         StopRequested
//!       ▼            ▼            │
//!    Stopped ◄─── Flushing ◄──────┘
//! ```

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Idle,
    /// A pass is running. If `requeued`, another must follow.
    Reconciling {
        requeued: bool,
    },
    /// Observations are being written to the status. If `requeued`, a pass must follow.
    Reporting {
        requeued: bool,
    },
    /// The actor is stopping, and reports its remaining observations first.
    Flushing,
    Stopped,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    PassRequested,
    PollDue,
    ReportDue,
    /// [`Action::StartReport`] found nothing to write.
    NothingToReport,
    /// The running pass or report ended.
    Finished,
    StopRequested,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    StartPass,
    /// Request a pass after the coalescing interval.
    SchedulePass,
    StartReport,
    Exit,
}

impl State {
    pub(super) const fn step(self, event: Event) -> (Self, Option<Action>) {
        use Action::{Exit, SchedulePass, StartPass, StartReport};
        use Event::{Finished, NothingToReport, PassRequested, PollDue, ReportDue, StopRequested};
        use State::{Flushing, Idle, Reconciling, Reporting, Stopped};
        match (self, event) {
            (Idle, PassRequested | PollDue)
            | (Reporting { requeued: true }, Finished | NothingToReport) => {
                (Reconciling { requeued: false }, Some(StartPass))
            }
            (Idle, ReportDue) => (Reporting { requeued: false }, Some(StartReport)),
            (Reconciling { .. }, PassRequested) => (Reconciling { requeued: true }, None),
            (Reporting { .. }, PassRequested) => (Reporting { requeued: true }, None),
            (Reconciling { requeued: true }, Finished) => (Idle, Some(SchedulePass)),
            (Reconciling { .. }, Finished) | (Reporting { .. }, Finished | NothingToReport) => {
                (Idle, None)
            }
            (Reporting { .. }, StopRequested) => (Flushing, None),
            (Idle, StopRequested) | (Flushing, Finished) => (Flushing, Some(StartReport)),
            (Reconciling { .. } | Stopped, StopRequested) | (Flushing, NothingToReport) => {
                (Stopped, Some(Exit))
            }
            _ => (self, None),
        }
    }

    /// Returns whether a pass or report is running.
    pub(super) const fn is_busy(self) -> bool {
        !matches!(self, Self::Idle | Self::Stopped)
    }
}

#[cfg(test)]
mod tests {
    use super::{Action::*, Event::*, State::*};

    #[test]
    fn transition_table() {
        let [pass, pass_requeued] = [false, true].map(|requeued| Reconciling { requeued });
        let [report, report_requeued] = [false, true].map(|requeued| Reporting { requeued });
        let table = [
            (Idle, PassRequested, pass, Some(StartPass)),
            (Idle, PollDue, pass, Some(StartPass)),
            (Idle, ReportDue, report, Some(StartReport)),
            (Idle, StopRequested, Flushing, Some(StartReport)),
            (pass, PassRequested, pass_requeued, None),
            (pass, Finished, Idle, None),
            (pass, StopRequested, Stopped, Some(Exit)),
            (pass_requeued, Finished, Idle, Some(SchedulePass)),
            (pass_requeued, StopRequested, Stopped, Some(Exit)),
            (report, PassRequested, report_requeued, None),
            (report, NothingToReport, Idle, None),
            (report, Finished, Idle, None),
            (report, StopRequested, Flushing, None),
            (report_requeued, NothingToReport, pass, Some(StartPass)),
            (report_requeued, Finished, pass, Some(StartPass)),
            (report_requeued, StopRequested, Flushing, None),
            (Flushing, Finished, Flushing, Some(StartReport)),
            (Flushing, NothingToReport, Stopped, Some(Exit)),
            (Stopped, StopRequested, Stopped, Some(Exit)),
        ];
        for (state, ..) in table {
            for (_, event, ..) in table {
                // Combinations without a row change nothing.
                let row = table.iter().find(|row| (row.0, row.1) == (state, event));
                let expected = row.map_or((state, None), |row| (row.2, row.3));
                assert_eq!(state.step(event), expected, "{state:?} {event:?}");
            }
        }
    }
}
