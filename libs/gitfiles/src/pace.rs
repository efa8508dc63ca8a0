//! Time and randomness, replaceable in tests.

use std::fmt;
use std::time::{Duration, SystemTime};

use muster_workqueue::BackoffPolicy;
use rand::Rng as _;

/// A source of time and randomness.
pub trait Pace: fmt::Debug + Send + Sync {
    /// Returns the time for a commit.
    fn now(&self) -> SystemTime;
    /// Blocks the thread.
    fn sleep(&self, wait: Duration);
    /// Returns a random number in `0.0..1.0`.
    fn random(&self) -> f64;
}

/// The system's clock and random numbers.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemPace;

impl Pace for SystemPace {
    fn now(&self) -> SystemTime {
        SystemTime::now()
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "the calls of this crate block; callers use a blocking thread"
    )]
    fn sleep(&self, wait: Duration) {
        std::thread::sleep(wait);
    }

    fn random(&self) -> f64 {
        rand::rng().random()
    }
}

/// Returns the delay after attempt `tried`, counted from 1. It starts at `first`, doubles up to 30
/// s, and has up to 50% jitter.
pub(crate) fn back_off(first: Duration, tried: u32, random: f64) -> Duration {
    BackoffPolicy::new(first, Duration::from_secs(30))
        .delay(tried)
        .mul_f64(0.5 + random / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waits_double_and_are_bounded() {
        let wait = |tried, random| back_off(Duration::from_millis(200), tried, random);
        assert_eq!(wait(1, 0.0), Duration::from_millis(100));
        assert_eq!(wait(2, 0.0), Duration::from_millis(200));
        assert_eq!(wait(2, 0.5), Duration::from_millis(300));
        assert_eq!(wait(40, 0.0), Duration::from_secs(15));
    }
}
