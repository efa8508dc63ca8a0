//! Limits how many Events are written.

use jiff::Timestamp;

/// A rate limiter that allows bursts and refills at a steady rate.
#[derive(Debug, Clone, Copy)]
pub(super) struct TokenBucket {
    capacity: f64,
    per_second: f64,
    tokens: f64,
    refilled_at: Timestamp,
}

impl TokenBucket {
    /// Creates a full bucket.
    pub(super) fn new(capacity: u32, per_second: f64, now: Timestamp) -> Self {
        let capacity = f64::from(capacity);
        Self {
            capacity,
            per_second,
            tokens: capacity,
            refilled_at: now,
        }
    }

    /// Takes a token. Returns `false` if none is available.
    pub(super) fn take(&mut self, now: Timestamp) -> bool {
        let elapsed = now.duration_since(self.refilled_at).as_secs_f64().max(0.0);
        self.tokens = (self.tokens + elapsed * self.per_second).min(self.capacity);
        self.refilled_at = now;
        let allowed = self.tokens >= 1.0;
        if allowed {
            self.tokens -= 1.0;
        }
        allowed
    }
}

#[cfg(test)]
mod tests {
    use jiff::SignedDuration;

    use super::*;

    #[test]
    fn a_token_bucket_drains_and_refills() {
        let now = Timestamp::UNIX_EPOCH;
        let mut bucket = TokenBucket::new(2, 0.5, now);
        let mut take = |seconds: i64| bucket.take(now + SignedDuration::from_secs(seconds));
        assert_eq!(
            [take(0), take(0), take(0), take(1)],
            [true, true, false, false]
        );
        assert_eq!(
            [take(2), take(2), take(100), take(100), take(100)],
            [true, false, true, true, false]
        );
        assert!(!take(50), "a clock going backwards adds no tokens");
    }
}
