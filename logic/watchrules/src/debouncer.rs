//! Turns a burst of changes into one action.

use std::time::{Duration, Instant};

/// Fires once changes have paused for a quiet period, or have gone on for a maximum delay.
///
/// With a quiet period of 4 and a maximum delay of 10:
///
/// ```text
/// time     0    5    10   15   20   25   30
/// changes  x x       x  x  x  x  x
/// fires          ▲             ▲     ▲
///              quiet       maximum  quiet
/// ```
///
/// The caller owns the clock and the timer. It runs at most one timer and never has to cancel it.
///
/// | State | Input | Next state | Action |
/// |---|---|---|---|
/// | idle | `Changed`, a delay is zero | idle | `Fire` |
/// | idle | `Changed` | waiting | `StartTimer` |
/// | idle | `TimerExpired` | idle | none |
/// | waiting | `Changed` | waiting, with a new quiet period | none |
/// | waiting | `TimerExpired` before the deadline | waiting | `StartTimer` |
/// | waiting | `TimerExpired` | idle | `Fire` |
#[derive(Debug, Clone)]
pub struct Debouncer {
    quiet_period: Duration,
    max_delay: Duration,
    state: State,
}

#[derive(Debug, Clone, Copy)]
enum State {
    Idle,
    /// Holds the times of the first and the last change of a burst.
    Waiting {
        first: Instant,
        last: Instant,
    },
}

/// An input to a [`Debouncer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Input {
    /// The debounced value changed.
    Changed,
    /// The timer of [`Action::StartTimer`] expired.
    TimerExpired,
}

/// An instruction to the owner of a [`Debouncer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Act on the changes now.
    Fire,
    /// Pass [`Input::TimerExpired`] after this delay, which is never zero.
    StartTimer(Duration),
}

impl Debouncer {
    /// Creates an idle debouncer.
    pub const fn new(quiet_period: Duration, max_delay: Duration) -> Self {
        Self {
            quiet_period,
            max_delay,
            state: State::Idle,
        }
    }

    /// Makes one transition.
    pub fn step(&mut self, input: Input, now: Instant) -> Option<Action> {
        let (state, action) = match (self.state, input) {
            (State::Idle, Input::Changed) => self.fire_or_wait(now, now, now),
            (State::Idle, Input::TimerExpired) => (State::Idle, None),
            (State::Waiting { first, .. }, Input::Changed) => {
                (State::Waiting { first, last: now }, None)
            }
            (State::Waiting { first, last }, Input::TimerExpired) => {
                self.fire_or_wait(first, last, now)
            }
        };
        self.state = state;
        action
    }

    /// Returns whether no change is waiting.
    pub const fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle)
    }

    /// Forgets the waiting changes. Call this if the timer was lost.
    pub const fn reset(&mut self) {
        self.state = State::Idle;
    }

    fn fire_or_wait(&self, first: Instant, last: Instant, now: Instant) -> (State, Option<Action>) {
        let until_quiet = self.quiet_period.saturating_sub(now - last);
        let until_max = self.max_delay.saturating_sub(now - first);
        match until_quiet.min(until_max) {
            Duration::ZERO => (State::Idle, Some(Action::Fire)),
            delay => (
                State::Waiting { first, last },
                Some(Action::StartTimer(delay)),
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[expect(clippy::disallowed_methods, reason = "only offsets from it matter")]
    fn origin() -> Instant {
        Instant::now()
    }

    /// Returns the seconds at which a debouncer fires, given the seconds of the changes.
    fn fires(quiet: u64, max: u64, changes: &[u64]) -> Vec<u64> {
        let mut debouncer = Debouncer::new(Duration::from_secs(quiet), Duration::from_secs(max));
        let (origin, mut timer, mut fired) = (origin(), None, Vec::new());
        for second in 0..100 {
            let timeout = timer
                .take_if(|at| *at == second)
                .map(|_| Input::TimerExpired);
            let change = changes.contains(&second).then_some(Input::Changed);
            for input in timeout.into_iter().chain(change) {
                match debouncer.step(input, origin + Duration::from_secs(second)) {
                    Some(Action::Fire) => fired.push(second),
                    Some(Action::StartTimer(delay)) => {
                        assert!(!delay.is_zero());
                        assert_eq!(timer.replace(second + delay.as_secs()), None);
                    }
                    None => {}
                }
            }
            assert_eq!(debouncer.is_idle(), timer.is_none());
        }
        fired
    }

    #[test]
    fn a_burst_fires_once_after_the_quiet_period() {
        assert_eq!(fires(4, 10, &[0]), [4]);
        assert_eq!(fires(4, 10, &[0, 1, 2]), [6]);
    }

    #[test]
    fn continuous_changes_fire_at_the_maximum_delay() {
        assert_eq!(fires(4, 10, &[0, 2, 10, 13, 16, 19, 22]), [6, 20, 26]);
        assert_eq!(fires(4, 3, &[0]), [3]);
    }

    #[test]
    fn a_zero_delay_fires_without_a_timer() {
        assert_eq!(fires(0, 10, &[1, 2]), [1, 2]);
        assert_eq!(fires(4, 0, &[1, 2]), [1, 2]);
    }

    #[test]
    fn a_timer_after_a_reset_is_ignored() {
        let mut debouncer = Debouncer::new(Duration::MAX, Duration::MAX);
        debouncer.step(Input::Changed, origin());
        debouncer.reset();
        assert_eq!(debouncer.step(Input::TimerExpired, origin()), None);
    }
}
