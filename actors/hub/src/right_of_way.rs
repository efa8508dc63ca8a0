//! Lets the set that has changed last write first.
//!
//! Sets that share a busy hub equally all finish late, and a fix or a rollback is usually the last change.

use std::time::Duration;

use tokio::time::Instant;

/// How long a set keeps the right after it has last filled all its slots. This bridges the wait between
/// two stages.
pub(crate) const HOLD: Duration = Duration::from_millis(500);

/// When the set that has the right has changed, and until when it has the right.
#[derive(Debug, Default)]
pub(crate) struct RightOfWay(Option<(Instant, Instant)>);

impl RightOfWay {
    /// Returns whether a set that has `changed` at that time must make way for another.
    pub(crate) fn holds_back(&self, changed: Instant, now: Instant) -> bool {
        (self.0).is_some_and(|(later, until)| changed < later && now < until)
    }

    /// Notes that a set has more to write than slots.
    pub(crate) fn claim(&mut self, changed: Instant, now: Instant) {
        if !self.holds_back(changed, now) {
            self.0 = Some((changed, now + HOLD));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_earlier_changes_make_way_and_only_while_the_later_one_is_busy() {
        let [first, second, third, now] = [0, 1, 2, 3].map(|it| Instant::now() + HOLD * it);
        let mut right = RightOfWay::default();
        right.claim(second, now);
        right.claim(first, now + HOLD / 2);
        let held = [first, second, third].map(|it| right.holds_back(it, now + HOLD / 2));
        assert_eq!(held, [true, false, false]);
        assert!(!right.holds_back(first, now + HOLD));
        right.claim(third, now);
        assert!(right.holds_back(second, now));
    }
}
