//! A rate limit that allows bursts. The common crates use their own clocks, which tests cannot pause.

use std::time::Duration;

use tokio::time::Instant;

/// A bucket that gains a token in each interval, up to a burst. It starts full.
///
/// ```
/// # use std::time::Duration;
/// let (second, now) = (Duration::from_secs(1), tokio::time::Instant::now());
/// let mut bucket = muster_workqueue::TokenBucket::new(second, 1);
/// assert!(bucket.try_take(now) && !bucket.try_take(now));
/// assert_eq!(bucket.reserve(now), second);
/// ```
#[derive(Debug, Clone, Copy)]
pub struct TokenBucket {
    interval: Duration,
    burst: u32,
    full_at: Option<Instant>,
}

impl TokenBucket {
    /// Creates a bucket. An interval above a day counts as a day.
    pub fn new(interval: Duration, burst: u32) -> Self {
        Self {
            interval: interval.min(Duration::from_secs(24 * 60 * 60)),
            burst,
            full_at: None,
        }
    }

    fn debt(&self, now: Instant) -> Duration {
        self.full_at.map_or(Duration::ZERO, |at| at - now)
    }

    /// Returns the number of tokens. It is negative while some are reserved ahead.
    pub fn tokens(&self, now: Instant) -> f64 {
        f64::from(self.burst) - self.debt(now).div_duration_f64(self.interval).max(0.0)
    }

    /// Returns the time until there is a token.
    pub fn delay(&self, now: Instant) -> Duration {
        (self.debt(now) + self.interval).saturating_sub(self.interval.saturating_mul(self.burst))
    }

    /// Takes the next token, and returns the time until it may be used.
    pub fn reserve(&mut self, now: Instant) -> Duration {
        let delay = self.delay(now);
        self.full_at = Some(now + self.debt(now) + self.interval);
        delay
    }

    /// Takes a token if there is one.
    pub fn try_take(&mut self, now: Instant) -> bool {
        self.delay(now).is_zero() && self.reserve(now).is_zero()
    }

    /// Puts a token back.
    pub fn refund(&mut self) {
        self.full_at = self.full_at.and_then(|at| at.checked_sub(self.interval));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_drains_and_refills_up_to_its_burst() {
        let (start, mut bucket) = (Instant::now(), TokenBucket::new(Duration::from_secs(2), 2));
        let taken = [0, 0, 0, 1, 2, 2, 100, 100, 100]
            .map(|seconds| u8::from(bucket.try_take(start + Duration::from_secs(seconds))));
        assert_eq!(taken, [1, 1, 0, 0, 1, 0, 1, 1, 0]);
        bucket.refund();
        assert!(bucket.try_take(start + Duration::from_secs(100)));
    }
}
