//! Limits the rate of a work's status reports with a token bucket.
//!
//! The first changes are reported immediately. An object that changes constantly is throttled, but
//! its final value is always reported. Reports slow down as the bucket drains, so the last change of
//! a short burst does not find it empty.
//!
//! Every report sends the whole status. So a large one gets no burst, and changes gather during a
//! [`Rest`] after each write.

use std::time::Duration;

use muster_workqueue::TokenBucket;
use tokio::time::Instant;

/// The number of reports allowed in a burst.
const BURST: u32 = 10;

/// The time it takes to earn one more report.
const REFILL_INTERVAL: Duration = Duration::from_millis(500);

/// The status of about 25 objects. A smaller one compresses to little more than its request.
const LARGE_STATUS_BYTES: u32 = 16 << 10;
/// The rest after a large status, for each of its bytes.
const REST_PER_BYTE: Duration = Duration::from_micros(25);
/// A verdict or a repair waits no longer than this.
const MAX_REST: Duration = Duration::from_secs(1);

/// The time in which an application reports nothing, because it has just written a large status.
#[derive(Debug, Default)]
pub(crate) struct Rest(Option<Instant>);

impl Rest {
    /// Takes note of a status that was written.
    pub(crate) fn after_status(&mut self, bytes: usize) {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        if bytes >= LARGE_STATUS_BYTES {
            let end = Instant::now() + (REST_PER_BYTE * bytes).min(MAX_REST);
            self.0 = self.0.max(Some(end));
        }
    }

    pub(crate) fn remaining(&self) -> Duration {
        let remaining = |end: Instant| end.saturating_duration_since(Instant::now());
        self.0.map_or(Duration::ZERO, remaining)
    }
}

/// The token bucket of one work.
#[derive(Debug)]
pub(crate) struct Pace {
    bucket: TokenBucket,
    last: Option<Instant>,
}

impl Default for Pace {
    fn default() -> Self {
        Self {
            bucket: TokenBucket::new(REFILL_INTERVAL, BURST),
            last: None,
        }
    }
}

impl Pace {
    /// Reserves the next report and returns its delay.
    pub(crate) fn pause(&mut self) -> Duration {
        let now = Instant::now();
        // Half a millisecond with a full bucket, and twice that for each token less.
        let spacing = REFILL_INTERVAL.div_f64(self.bucket.tokens(now).max(0.0).exp2());
        let apart = self.last.map_or(Duration::ZERO, |last| {
            (last + spacing).saturating_duration_since(now)
        });
        let pause = self.bucket.reserve(now).max(apart);
        self.last = Some(now + pause);
        pause
    }

    /// Returns the token of a report that had nothing to write.
    pub(crate) fn refund(&mut self) {
        self.bucket.refund();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHANGE_INTERVAL: Duration = Duration::from_millis(20);

    /// Counts the reports for an object that changes every 20 ms.
    async fn reports(pace: &mut Pace, seconds: u64) -> usize {
        let end = Instant::now() + Duration::from_secs(seconds);
        let mut reports = 0;
        while Instant::now() < end {
            let pause = pace.pause();
            tokio::time::advance(pause.max(CHANGE_INTERVAL)).await;
            reports += 1;
        }
        reports
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_reports_go_at_once_and_then_two_a_second() {
        let mut pace = Pace::default();
        assert_eq!(pace.pause(), Duration::ZERO);
        assert!(pace.pause() < Duration::from_millis(1));
        tokio::time::advance(Duration::from_millis(5)).await;
        assert_eq!(pace.pause(), Duration::ZERO);
        let first = reports(&mut pace, 10).await;
        assert!((20..=30).contains(&first), "{first}");
        let later = reports(&mut pace, 60).await;
        assert!((115..=121).contains(&later), "{later}");
    }

    #[tokio::test(start_paused = true)]
    async fn slow_changes_never_wait() {
        let mut pace = Pace::default();
        for _ in 0..100 {
            assert_eq!(pace.pause(), Duration::ZERO);
            tokio::time::advance(Duration::from_millis(500)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_unused_token_is_refunded() {
        let mut pace = Pace::default();
        for _ in 0..50 {
            assert!(pace.pause() <= CHANGE_INTERVAL);
            pace.refund();
            tokio::time::advance(CHANGE_INTERVAL).await;
        }
    }
}
