//! Exponential backoff with jitter.
//!
//! `backon` has no reset after a quiet time, and its jitter only lengthens a delay beyond the stated limit.

use std::ops::RangeInclusive;
use std::time::Duration;

use rand::Rng;
use tokio::time::Instant;

/// How a [`Backoff`] grows.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct BackoffPolicy {
    /// Delay after the first failure.
    pub first: Duration,
    /// Upper bound of the delay.
    pub max: Duration,
    /// Failures further apart than this start again at `first`.
    pub reset_after: Duration,
}

impl BackoffPolicy {
    /// For an actor that panicked: quick at first, since most panics hit one message.
    pub const RESTART: Self = Self {
        first: Duration::from_millis(100),
        max: Duration::from_secs(30),
        reset_after: Duration::from_secs(120),
    };

    /// For requests to an API server; the same bounds as client-go's reflector.
    pub const REQUEST: Self = Self {
        first: Duration::from_millis(800),
        max: Duration::from_secs(30),
        reset_after: Duration::from_secs(120),
    };

    /// A policy whose failures never expire: only a success resets the delay.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self {
            first,
            max,
            reset_after: Duration::MAX,
        }
    }

    /// The delay after `failures` consecutive failures, without jitter: zero for none, `first` for
    /// one, then doubling up to `max`.
    pub fn delay(&self, failures: u32) -> Duration {
        let Some(doublings) = failures.checked_sub(1) else {
            return Duration::ZERO;
        };
        let factor = 2_u32.saturating_pow(doublings);
        self.first.saturating_mul(factor).min(self.max)
    }
}

/// How many attempts a server that is away gets before the delay grows: about a minute's worth.
const QUICK_ATTEMPTS: u8 = 40;

/// Counts failures and computes the delay after each.
#[derive(Debug, Clone)]
pub struct Backoff {
    policy: BackoffPolicy,
    failures: u32,
    /// The failures of [`Self::unreachable`] that have not counted.
    excused: u8,
    last_failure: Option<Instant>,
}

impl Backoff {
    /// Creates a backoff with no failures.
    pub const fn new(policy: BackoffPolicy) -> Self {
        Self {
            policy,
            failures: 0,
            excused: 0,
            last_failure: None,
        }
    }

    /// Records a failure and returns the delay, minus up to 25% jitter to spread out failing
    /// clients.
    pub fn failed(&mut self) -> Duration {
        self.failed_with_jitter(0.75..=1.0)
    }

    /// Records a failure and returns the delay, multiplied by a random factor from `jitter`.
    ///
    /// # Panics
    ///
    /// Panics if `jitter` is empty or yields a negative factor.
    pub fn failed_with_jitter(&mut self, jitter: RangeInclusive<f64>) -> Duration {
        let factor = rand::rng().random_range(jitter);
        self.failed_without_jitter().mul_f64(factor)
    }

    /// Records a failure and returns the exact [`BackoffPolicy::delay`].
    pub fn failed_without_jitter(&mut self) -> Duration {
        self.note_failure();
        self.failures = self.failures.saturating_add(1);
        self.policy.delay(self.failures)
    }

    /// Like [`Self::failed_without_jitter`], for a server that could not be reached. It may only be
    /// restarting, and such an attempt costs it nothing, so the first 40 get the shortest delay.
    pub fn unreachable(&mut self) -> Duration {
        self.note_failure();
        if self.excused == QUICK_ATTEMPTS {
            return self.failed_without_jitter();
        }
        self.excused += 1;
        self.policy.delay(1)
    }

    fn note_failure(&mut self) {
        let now = Instant::now();
        if self
            .last_failure
            .is_some_and(|last| now - last > self.policy.reset_after)
        {
            self.succeeded();
        }
        self.last_failure = Some(now);
    }

    /// Resets the delay, after a success or a change of input.
    pub const fn succeeded(&mut self) {
        self.failures = 0;
        self.excused = 0;
        self.last_failure = None;
    }

    /// Returns the number of consecutive failures.
    pub const fn failures(&self) -> u32 {
        self.failures
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const POLICY: BackoffPolicy = BackoffPolicy {
        first: Duration::from_secs(1),
        max: Duration::from_secs(8),
        reset_after: Duration::from_secs(60),
    };

    fn assert_within(delay: Duration, full_secs: f64) {
        let secs = delay.as_secs_f64();
        assert!(
            secs <= full_secs && secs >= full_secs * 0.75,
            "{secs} is not near {full_secs}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn delays_double_up_to_the_maximum() {
        let mut backoff = Backoff::new(POLICY);
        for full in [1.0, 2.0, 4.0, 8.0, 8.0] {
            assert_within(backoff.failed(), full);
        }
        assert_eq!(backoff.failures(), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn an_unreachable_server_is_retried_quickly_at_first() {
        let mut backoff = Backoff::new(POLICY);
        for _ in 0..2 {
            let delays: Vec<_> = (0..45).map(|_| backoff.unreachable().as_secs()).collect();
            assert_eq!(delays[..40], [1; 40]);
            assert_eq!(delays[40..], [1, 2, 4, 8, 8]);
            backoff.succeeded();
        }
    }

    #[test]
    fn the_delay_follows_from_the_failure_count() {
        let delays = [0, 1, 2, 3, 4, 5, u32::MAX].map(|failures| POLICY.delay(failures));
        assert_eq!(delays, [0, 1, 2, 4, 8, 8, 8].map(Duration::from_secs));
    }

    #[tokio::test(start_paused = true)]
    async fn jitter_does_not_affect_later_delays() {
        let mut backoff = Backoff::new(POLICY);
        assert_within(backoff.failed_with_jitter(3.0..=4.0), 4.0);
        assert_eq!(backoff.failed_without_jitter(), Duration::from_secs(2));
    }

    #[tokio::test(start_paused = true)]
    async fn failures_do_not_expire_by_default() {
        let mut backoff = Backoff::new(BackoffPolicy::new(POLICY.first, POLICY.max));
        backoff.failed();
        tokio::time::advance(Duration::from_secs(86_400)).await;
        assert_within(backoff.failed(), 2.0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_time_or_a_success_starts_again() {
        let mut backoff = Backoff::new(POLICY);
        backoff.failed();
        backoff.failed();
        tokio::time::advance(Duration::from_secs(61)).await;
        assert_within(backoff.failed(), 1.0);
        backoff.failed();
        backoff.succeeded();
        assert_within(backoff.failed(), 1.0);
    }
}
