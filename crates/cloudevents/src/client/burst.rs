//! When so much came at once that some of it may not have come.

use std::time::Duration;

use muster_workqueue::BackoffPolicy;
use tokio::time::Instant;

/// So many messages in a row, or so many bytes, and more may have come than the broker holds for a
/// client: the smallest default of one is 1,000 messages (mosquitto, EMQX).
const MANY: usize = 500;
/// See [`MANY`]; as little as two large events.
const MANY_BYTES: usize = 1024 * 1024;
/// A pause as long as this, and there is nothing at the broker any more.
const PAUSE: Duration = Duration::from_secs(1);
/// What the pause grows to while what is asked for comes in many again and again.
const LONGEST_PAUSE: Duration = Duration::from_secs(64);

/// Messages that came without a pause.
///
/// A broker that holds more for a client than it may drops some, and tells nobody: neither who sent
/// them, since it has acknowledged them, nor who was to have them. Whoever has taken many in a row
/// has to ask whether that was all.
#[derive(Debug, Default)]
pub(super) struct Burst {
    messages: usize,
    bytes: usize,
    last: Option<Instant>,
    /// The number of consecutive large bursts before this one.
    streak: u32,
}

impl Burst {
    /// A message came.
    pub(super) fn add(&mut self, bytes: usize) {
        self.messages += 1;
        self.bytes += bytes;
        self.last = Some(Instant::now());
    }

    /// When it is over, if nothing more comes.
    pub(super) fn over_at(&self) -> Option<Instant> {
        let pause = BackoffPolicy::new(PAUSE, LONGEST_PAUSE).delay(self.streak + 1);
        self.last.map(|last| last + pause)
    }

    /// It is over. Whether some of it may not have come.
    pub(super) fn end(&mut self) -> bool {
        let many = self.messages >= MANY || self.bytes >= MANY_BYTES;
        *self = Self {
            streak: if many { self.streak + 1 } else { 0 },
            ..Self::default()
        };
        many
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn many_in_a_row_are_a_reason_to_ask_ever_less_often() {
        let mut burst = Burst::default();
        assert_eq!(burst.over_at(), None);
        let many = |burst: &mut Burst| {
            for _ in 0..MANY {
                burst.add(1);
            }
        };
        for seconds in [1, 2, 4, 8, 16, 32, 64, 64] {
            many(&mut burst);
            let pause = Duration::from_secs(seconds);
            assert_eq!(burst.over_at(), Some(Instant::now() + pause));
            assert!(burst.end());
            assert_eq!(burst.over_at(), None);
        }
        burst.add(MANY_BYTES - 1);
        assert!(!burst.end());
        burst.add(MANY_BYTES);
        assert_eq!(burst.over_at(), Some(Instant::now() + PAUSE));
        assert!(burst.end());
    }
}
