//! The state machine of the watch supervisor.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    /// The watch plan reflects all subscriptions.
    Planned,
    /// Subscriptions have changed. A timer runs, so that one plan covers a burst of changes.
    Collecting,
    /// Informers are being stopped, and no new ones start.
    Stopping,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    SubscriptionsChanged,
    CollectTimerFired,
    /// The limits or refusals changed, or a restart was requested.
    PlanInvalidated,
    /// An informer synced or released its slot.
    PoolChanged,
    /// A watch began to fail, or recovered.
    HealthChanged,
    StopRequested,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    StartCollectTimer,
    /// Compute a new plan, then converge.
    Replan,
    /// Open and close informers to approach the plan, then publish.
    Converge,
    /// Update coverage and metrics.
    Publish,
}

impl State {
    pub(super) const fn step(self, event: Event) -> (Self, Option<Action>) {
        match (self, event) {
            (Self::Stopping, _) | (_, Event::StopRequested) => (Self::Stopping, None),
            (Self::Planned, Event::SubscriptionsChanged) => {
                (Self::Collecting, Some(Action::StartCollectTimer))
            }
            (Self::Collecting, Event::SubscriptionsChanged) => (self, None),
            (_, Event::CollectTimerFired) => (Self::Planned, Some(Action::Replan)),
            (_, Event::PlanInvalidated) => (self, Some(Action::Replan)),
            (_, Event::PoolChanged) => (self, Some(Action::Converge)),
            (_, Event::HealthChanged) => (self, Some(Action::Publish)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Action::*, Event::*, State::*};

    #[test]
    fn transition_table() {
        #[rustfmt::skip]
        let table = [
            // event               from Planned                           from Collecting
            (SubscriptionsChanged, (Collecting, Some(StartCollectTimer)), (Collecting, None)),
            (CollectTimerFired,    (Planned, Some(Replan)),               (Planned, Some(Replan))),
            (PlanInvalidated,      (Planned, Some(Replan)),               (Collecting, Some(Replan))),
            (PoolChanged,          (Planned, Some(Converge)),             (Collecting, Some(Converge))),
            (HealthChanged,        (Planned, Some(Publish)),              (Collecting, Some(Publish))),
            (StopRequested,        (Stopping, None),                      (Stopping, None)),
        ];
        for (event, planned, collecting) in table {
            let next = [Planned, Collecting, Stopping].map(|state| state.step(event));
            assert_eq!(next, [planned, collecting, (Stopping, None)], "{event:?}");
        }
    }
}
