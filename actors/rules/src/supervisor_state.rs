//! The state machine of the rule supervisor. Every plan follows a discovery, and only one
//! discovery runs at a time.

/// The reason for a plan. When requests merge, the greatest reason wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Trigger {
    Heartbeat,
    Discovery,
    Rules,
}

impl Trigger {
    pub(crate) const fn label(self) -> &'static str {
        match self {
            Self::Heartbeat => "periodic",
            Self::Discovery => "discovery",
            Self::Rules => "rule",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// Reading the sinks' state files. The first plan follows.
    Starting,
    Idle,
    /// Waiting for discovery. Its response may be too old for the request in `next`.
    Discovering {
        trigger: Trigger,
        next: Option<Trigger>,
    },
    /// Waiting for the queues to flush.
    Stopping,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Input {
    SinksRestored,
    PlanRequested(Trigger),
    DiscoveryFinished,
    Stop,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Discover(Trigger),
    Plan(Trigger),
}

impl State {
    /// Returns the next state and the actions to take, in order.
    pub(crate) fn step(self, input: Input) -> (Self, Vec<Action>) {
        let discovering = |trigger, next| Self::Discovering { trigger, next };
        match (self, input) {
            (Self::Stopping, _) | (_, Input::Stop) => (Self::Stopping, vec![]),
            (Self::Starting, Input::SinksRestored) => Self::Idle.step(input),
            (Self::Starting, _) | (Self::Idle, Input::DiscoveryFinished) => (self, vec![]),
            (_, Input::SinksRestored) => self.step(Input::PlanRequested(Trigger::Heartbeat)),
            (Self::Idle, Input::PlanRequested(trigger)) => {
                (discovering(trigger, None), vec![Action::Discover(trigger)])
            }
            (Self::Discovering { trigger, next }, Input::PlanRequested(new)) => {
                (discovering(trigger, next.max(Some(new))), vec![])
            }
            (Self::Discovering { trigger, next }, Input::DiscoveryFinished) => match next {
                None => (Self::Idle, vec![Action::Plan(trigger)]),
                Some(next) => (
                    discovering(next, None),
                    vec![Action::Plan(trigger), Action::Discover(next)],
                ),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Action::{Discover, Plan};
    use super::Input::{DiscoveryFinished, PlanRequested, SinksRestored, Stop};
    use super::Trigger::{Discovery, Heartbeat, Rules};
    use super::*;

    fn run(state: State, inputs: &[Input]) -> (State, Vec<Action>) {
        inputs.iter().fold((state, vec![]), |(state, done), input| {
            let (state, actions) = state.step(*input);
            (state, [done, actions].concat())
        })
    }

    #[test]
    fn the_first_plan_waits_for_the_sinks() {
        let inputs = [PlanRequested(Rules), SinksRestored, DiscoveryFinished];
        let actions = vec![Discover(Heartbeat), Plan(Heartbeat)];
        assert_eq!(run(State::Starting, &inputs), (State::Idle, actions));
    }

    #[test]
    fn requests_during_discovery_merge_into_one() {
        let inputs = [
            PlanRequested(Discovery),
            PlanRequested(Rules),
            SinksRestored,
            DiscoveryFinished,
            DiscoveryFinished,
        ];
        let actions = vec![
            Discover(Discovery),
            Plan(Discovery),
            Discover(Rules),
            Plan(Rules),
        ];
        assert_eq!(run(State::Idle, &inputs), (State::Idle, actions));
    }

    #[test]
    fn nothing_is_planned_after_a_stop() {
        let inputs = [PlanRequested(Rules), Stop, DiscoveryFinished, SinksRestored];
        assert_eq!(
            run(State::Idle, &inputs),
            (State::Stopping, vec![Discover(Rules)])
        );
    }
}
