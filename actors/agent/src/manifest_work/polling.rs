//! When a work is polled. While nothing has changed it keeps its schedule, but no timer.
//!
//! The polls that it skips are saved up, and spent as soon as an object is known to have changed.

use std::time::Duration;

use muster_workqueue::TokenBucket;
use tokio::time::Instant;

use crate::AgentSettings;

/// The most polls that a work can save up.
const SAVINGS: u32 = 4;

#[derive(Debug)]
pub(super) struct Polling {
    due: Instant,
    budget: TokenBucket,
    /// Counts passes, so that a verdict on an earlier one can be recognized.
    serial: u64,
    /// Something has changed that only a poll will report.
    is_needed: bool,
}

impl Polling {
    pub(super) fn new(settings: &AgentSettings) -> Self {
        Self {
            due: Instant::now(),
            budget: TokenBucket::new(settings.detector().interval, SAVINGS),
            serial: 0,
            is_needed: false,
        }
    }

    /// Returns the time of the next poll. If polls were skipped, it falls anywhere in an interval.
    pub(super) fn next(&mut self, settings: &AgentSettings) -> Instant {
        if self.due <= Instant::now() {
            self.due = Instant::now() + settings.first_poll();
        }
        self.due
    }

    /// Moves the next poll to a full interval from now.
    pub(super) fn polled(&mut self, settings: &AgentSettings) {
        self.budget.try_take(Instant::now());
        self.due = Instant::now() + settings.next_poll();
    }

    /// Moves the next poll forward if the budget allows it, and returns its delay. The last savings
    /// wait a little, so that they report the end of a burst of changes and not its middle.
    pub(super) fn hasten(&mut self, settings: &AgentSettings) -> Option<Duration> {
        let now = Instant::now();
        let delay = match self.budget.tokens(now) {
            3.0.. => Duration::ZERO,
            2.0.. => settings.poll_interval / 30,
            1.0.. => settings.poll_interval / 6,
            _ => return None,
        };
        if now < self.due && self.due <= now + delay {
            return None;
        }
        self.due = now + delay;
        Some(delay)
    }

    /// Forgets the schedule, because the interval may have changed.
    pub(super) fn reset(&mut self, settings: &AgentSettings) {
        self.budget = Self::new(settings).budget;
        self.due = Instant::now();
        self.is_needed = true;
    }

    /// Records the start of a pass. One that reports does all that a poll would.
    pub(super) const fn pass_started(&mut self, reports: bool) {
        self.serial += 1;
        self.is_needed &= !reports;
    }

    pub(super) const fn serial(&self) -> u64 {
        self.serial
    }

    pub(super) const fn require(&mut self) {
        self.is_needed = true;
    }

    pub(super) const fn is_needed(&self) -> bool {
        self.is_needed
    }
}
