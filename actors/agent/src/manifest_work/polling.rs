//! When a work is polled. While nothing has changed it keeps its schedule, but no timer.

use tokio::time::Instant;

use crate::AgentSettings;

#[derive(Debug)]
pub(super) struct Polling {
    due: Instant,
    /// Counts passes, so that a verdict on an earlier one can be recognized.
    serial: u64,
    /// Something has changed that only a poll will report.
    is_needed: bool,
}

impl Polling {
    pub(super) fn new() -> Self {
        Self {
            due: Instant::now(),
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
        self.due = Instant::now() + settings.next_poll();
    }

    /// Forgets the schedule, because the interval may have changed.
    pub(super) fn reset(&mut self) {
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
