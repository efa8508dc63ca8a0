//! Shows that a command with many applications is still at work.

use std::time::Duration;

use muster_ctl::print;
use tokio::time::Instant;

/// The least time before and between the notes.
const NOTE_INTERVAL: Duration = Duration::from_secs(10);

/// Counts the applications that a step has finished.
#[derive(Debug)]
pub(crate) struct Tally {
    verb: &'static str,
    done: usize,
    total: usize,
    noted_at: Instant,
}

impl Tally {
    pub(crate) fn new(verb: &'static str, total: usize) -> Self {
        Self {
            verb,
            done: 0,
            total,
            noted_at: Instant::now(),
        }
    }

    pub(crate) fn add(&mut self) {
        self.done += 1;
        let (verb, done, total) = (self.verb, self.done, self.total);
        if done < total && self.noted_at.elapsed() >= NOTE_INTERVAL {
            print::note(format_args!("{verb} {done} of {total} applications"));
            self.noted_at = Instant::now();
        }
    }
}
