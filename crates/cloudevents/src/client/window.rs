//! Limits an agent's concurrent sends to what its link needs.
//!
//! Statuses beyond that only queue up in the broker and the source, and new specs wait for them.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::backlog;

/// The sends that keep a broker on the same network busy.
const MIN_SENDS: usize = 4;
/// The share of a round trip that allows one more send.
const SEND_INTERVAL: Duration = Duration::from_micros(250);
const UNMEASURED: usize = usize::MAX;

/// A number of concurrent sends that follows the fastest send of a connection. Slower ones include
/// time in queues, which a larger window would only prolong.
#[derive(Debug)]
pub(super) struct Window {
    min: usize,
    max: usize,
    /// The fastest send, in multiples of [`SEND_INTERVAL`].
    fastest: AtomicUsize,
    /// The received specs that no send has followed yet.
    owed: AtomicUsize,
}

impl Window {
    /// Creates a window that grows with the round trip, up to `max`.
    pub(super) const fn adaptive(max: usize) -> Self {
        Self {
            min: MIN_SENDS,
            ..Self::fixed(max)
        }
    }

    pub(super) const fn fixed(size: usize) -> Self {
        Self {
            min: size,
            max: size,
            fastest: AtomicUsize::new(UNMEASURED),
            owed: AtomicUsize::new(0),
        }
    }

    pub(super) fn size(&self) -> usize {
        let extra = match self.fastest.load(Ordering::Relaxed) {
            UNMEASURED => 0,
            intervals => intervals,
        };
        let owed = self.owed.load(Ordering::Relaxed);
        self.min
            .saturating_add(extra)
            .saturating_add(owed)
            .min(self.max)
    }

    /// Makes room for the status of a received spec. A source waits for it before it sends more of a
    /// large answer.
    pub(super) fn spec_received(&self) {
        self.update_owed(|owed| (owed < backlog::WINDOW).then_some(owed + 1));
    }

    fn update_owed(&self, update: fn(usize) -> Option<usize>) {
        // It fails at a bound, and leaves the count there.
        let _ = self
            .owed
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, update);
    }

    /// Records the duration of a successful send.
    pub(super) fn record(&self, took: Duration) {
        let intervals = took.as_micros() / SEND_INTERVAL.as_micros();
        let intervals = usize::try_from(intervals).unwrap_or(self.max);
        self.fastest.fetch_min(intervals, Ordering::Relaxed);
        self.update_owed(|owed| owed.checked_sub(1));
    }

    /// Starts over, because a new connection may take another route.
    pub(super) fn reset(&self) {
        self.fastest.store(UNMEASURED, Ordering::Relaxed);
        self.owed.store(0, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_follows_the_fastest_send_of_a_connection() {
        let (window, fixed) = (Window::adaptive(64), Window::fixed(64));
        assert_eq!((window.size(), Window::adaptive(1).size()), (4, 1));
        for (millis, size) in [(100, 64), (2, 12), (50, 12), (0, 4)] {
            window.record(Duration::from_millis(millis));
            fixed.record(Duration::from_millis(millis));
            assert_eq!((window.size(), fixed.size()), (size, 64));
        }
        window.reset();
        window.record(Duration::from_millis(5));
        assert_eq!(window.size(), 24);
    }

    #[test]
    fn specs_widen_the_window_for_a_bounded_number_of_sends() {
        let window = Window::adaptive(64);
        (0..10 * backlog::WINDOW).for_each(|_| window.spec_received());
        assert_eq!(window.size(), 64);
        (1..backlog::WINDOW).for_each(|_| window.record(Duration::ZERO));
        assert_eq!(window.size(), 5);
    }
}
