//! Detects bursts after which the broker may have dropped messages.

use std::pin::Pin;
use std::time::Duration;

use muster_workqueue::BackoffPolicy;
use tokio::time::{Instant, Sleep, sleep_until};

/// A burst of this many messages may have overflowed the broker's queue for this client. The
/// smallest default queue holds 1,000 messages (mosquitto, EMQX).
const LARGE_BURST_MESSAGES: usize = 500;
/// Like [`LARGE_BURST_MESSAGES`], in bytes. Two large events can reach it.
const LARGE_BURST_BYTES: usize = 1024 * 1024;
/// After this much silence, the broker's queue is assumed to be empty.
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// Upper bound of the quiet period, which grows while resyncs keep causing large bursts.
const MAX_QUIET_PERIOD: Duration = Duration::from_secs(64);

/// A run of messages without a quiet period.
///
/// When a client's queue overflows, the broker drops messages that it has already acknowledged, and
/// notifies neither side. The receiver must therefore resync after a large burst.
#[derive(Debug, Default)]
pub(super) struct Burst {
    messages: usize,
    bytes: usize,
    last: Option<Instant>,
    /// The number of consecutive large bursts before this one.
    streak: u32,
    /// Expires at the end of the burst or earlier, so that a message does not have to reset it.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Burst {
    /// Records a received message.
    pub(super) fn add(&mut self, bytes: usize) {
        self.messages += 1;
        self.bytes += bytes;
        self.last = Some(Instant::now());
    }

    /// Waits until a burst ends, and returns whether messages may have been dropped. Cancel safe.
    pub(super) async fn ended(&mut self) -> bool {
        let Some(end) = self.ends_at() else {
            return std::future::pending().await;
        };
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(end)));
        timer.as_mut().await;
        if timer.deadline() < end {
            timer.as_mut().reset(end);
            timer.await;
        }
        self.end()
    }

    /// Returns when the burst ends if no further message arrives.
    fn ends_at(&self) -> Option<Instant> {
        let pause = BackoffPolicy::new(QUIET_PERIOD, MAX_QUIET_PERIOD).delay(self.streak + 1);
        self.last.map(|last| last + pause)
    }

    /// Ends the burst. Returns whether messages may have been dropped.
    fn end(&mut self) -> bool {
        let large = self.messages >= LARGE_BURST_MESSAGES || self.bytes >= LARGE_BURST_BYTES;
        *self = Self {
            streak: if large { self.streak + 1 } else { 0 },
            ..Self::default()
        };
        large
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_ends_one_quiet_period_after_its_last_message() {
        let mut burst = Burst::default();
        for _ in 0..5 {
            burst.add(LARGE_BURST_BYTES);
            let ended = tokio::time::timeout(QUIET_PERIOD * 3 / 4, burst.ended());
            assert!(ended.await.is_err());
        }
        let end = Instant::now() + QUIET_PERIOD / 4;
        assert!(burst.ended().await);
        assert_eq!(Instant::now(), end);
    }

    #[tokio::test(start_paused = true)]
    async fn large_bursts_trigger_resyncs_with_backoff() {
        let mut burst = Burst::default();
        assert_eq!(burst.ends_at(), None);
        let large = |burst: &mut Burst| {
            for _ in 0..LARGE_BURST_MESSAGES {
                burst.add(1);
            }
        };
        for seconds in [1, 2, 4, 8, 16, 32, 64, 64] {
            large(&mut burst);
            let pause = Duration::from_secs(seconds);
            assert_eq!(burst.ends_at(), Some(Instant::now() + pause));
            assert!(burst.end());
            assert_eq!(burst.ends_at(), None);
        }
        burst.add(LARGE_BURST_BYTES - 1);
        assert!(!burst.end());
        burst.add(LARGE_BURST_BYTES);
        assert_eq!(burst.ends_at(), Some(Instant::now() + QUIET_PERIOD));
        assert!(burst.end());
    }
}
