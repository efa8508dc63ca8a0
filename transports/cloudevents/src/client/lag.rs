//! Tracks whether an agent is reading specs that were held up.
//!
//! A connection that outlasts a stall of the agent or of the network then brings every spec that has
//! queued up, also those that later ones replace. The protocol cannot ask whether a spec is the last,
//! but each event has the time at which it was sent.

use std::time::Duration;

use jiff::SignedDuration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// A spec is late if it has taken this much longer than the fastest one.
const MIN_LAG: Duration = Duration::from_millis(250);
/// After a late spec, the next one may take as long as that was late, up to this time.
const MAX_QUIET_PERIOD: Duration = Duration::from_secs(1);
/// If late specs keep coming for this long, their delay counts as usual. A clock may have been set.
const MAX_CATCH_UP: Duration = Duration::from_secs(10);

#[derive(Debug, Default)]
struct State {
    /// The shortest delay, which includes the difference between the two clocks.
    usual: SignedDuration,
    /// The number of late specs that are not stored yet.
    storing: usize,
    /// When the first of the late specs came.
    since: Option<Instant>,
    /// Until when another one is expected.
    until: Option<Instant>,
}

impl State {
    /// Returns the quiet period that must follow a spec, if that is late.
    fn record(&mut self, delay: SignedDuration, now: Instant) -> Option<Duration> {
        self.usual = self.usual.min(delay);
        let lag = delay.saturating_sub(self.usual).unsigned_abs();
        if lag < MIN_LAG {
            return None;
        }
        if self.storing == 0 && self.until.is_none_or(|it| it <= now) {
            self.since = Some(now);
        }
        if self.since.is_some_and(|it| now - it > MAX_CATCH_UP) {
            self.usual = delay;
            return None;
        }
        self.storing += 1;
        Some(lag.min(MAX_QUIET_PERIOD))
    }
}

/// Whether an agent is behind its sources. Clones share their state.
#[derive(Debug, Clone, Default)]
pub struct Lag(watch::Sender<State>);

impl Lag {
    /// Records a spec that has arrived `delay` after it was sent. Keep the result until the spec is
    /// stored.
    pub fn record(&self, delay: SignedDuration) -> Option<LateSpec> {
        let mut quiet_period = None;
        self.0.send_if_modified(|state| {
            quiet_period = state.record(delay, Instant::now());
            quiet_period.is_some()
        });
        quiet_period.map(|quiet_period| LateSpec {
            lag: self.clone(),
            quiet_period,
        })
    }

    /// Waits until the late specs are stored, and no further one has followed.
    pub async fn caught_up(&self) {
        let mut state = self.0.subscribe();
        loop {
            let until = state
                .wait_for(|it| it.storing == 0)
                .await
                .map(|it| it.until);
            match until {
                Ok(Some(until)) if until > Instant::now() => sleep_until(until).await,
                _ => return,
            }
        }
    }
}

/// A late spec that is being stored. Dropping it starts the wait for the next one.
#[derive(Debug)]
pub struct LateSpec {
    lag: Lag,
    quiet_period: Duration,
}

impl Drop for LateSpec {
    fn drop(&mut self) {
        let until = Some(Instant::now() + self.quiet_period);
        self.lag.0.send_modify(|state| {
            state.storing -= 1;
            state.until = state.until.max(until);
        });
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::time::{advance, timeout};

    use super::*;

    const MINUTE: SignedDuration = SignedDuration::from_mins(1);

    #[tokio::test(start_paused = true)]
    async fn an_agent_is_behind_until_a_quiet_period_follows_the_last_late_spec() {
        let lag = Lag::default();
        let first = lag.record(MINUTE);
        assert!(
            timeout(MAX_QUIET_PERIOD * 2, lag.caught_up())
                .await
                .is_err()
        );
        drop(first);
        for _ in 0..3 {
            let wait = timeout(MAX_QUIET_PERIOD / 2, lag.caught_up());
            assert!(wait.await.is_err());
            drop(lag.record(MINUTE));
        }
        advance(MAX_QUIET_PERIOD).await;
        assert_eq!(lag.caught_up().now_or_never(), Some(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_clock_that_is_behind_hides_no_stall() {
        let lag = Lag::default();
        assert!(lag.record(-MINUTE).is_none());
        assert_eq!(lag.caught_up().now_or_never(), Some(()));
        assert!(lag.record(SignedDuration::ZERO).is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_delay_that_lasts_becomes_the_usual_one() {
        let (lag, mut late) = (Lag::default(), 0);
        for _ in 0..30 {
            late += usize::from(lag.record(MINUTE).is_some());
            advance(MAX_QUIET_PERIOD / 2).await;
        }
        assert_eq!(late, 21);
        assert_eq!(lag.caught_up().now_or_never(), Some(()));
    }
}
