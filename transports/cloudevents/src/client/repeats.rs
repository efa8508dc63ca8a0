//! Recognizes an event that the broker delivers again.
//!
//! Versions cannot: once a resource is gone, so is the version that a late spec would be compared
//! with. Nor can its UID be barred, because sdk-go derives UIDs from names and so reuses them. And
//! the statuses of the enhancement proposal have no order within a version. But every event has an
//! ID of its own, so only a repeat equals an earlier message.

use std::collections::VecDeque;
use std::hash::BuildHasher;
use std::sync::{Mutex, PoisonError};

use foldhash::quality::FixedState;

use crate::Message;
use crate::bus::RECEIVE_WINDOW;

/// A broker only repeats what was not acknowledged, which is at most one window.
const REMEMBERED: usize = 2 * RECEIVE_WINDOW;

/// Identifies a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Fingerprint(u64);

impl Fingerprint {
    pub(super) fn of(message: &Message) -> Self {
        // To forge a collision, a peer would have to guess the ID of another's next event.
        Self(FixedState::default().hash_one((&message.properties, &message.payload)))
    }
}

/// The latest messages.
#[derive(Debug, Default)]
pub(super) struct Repeats(Mutex<VecDeque<Fingerprint>>);

impl Repeats {
    /// Records a message. Returns `false` if it is a repeat.
    pub(super) fn insert(&self, message: Fingerprint) -> bool {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if seen.contains(&message) {
            return false;
        }
        if seen.len() == REMEMBERED {
            seen.pop_front();
        }
        seen.push_back(message);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_messages_are_remembered() {
        let repeats = Repeats::default();
        for number in 0..=REMEMBERED as u64 {
            assert!(repeats.insert(Fingerprint(number)));
        }
        assert!(!repeats.insert(Fingerprint(1)));
        assert!(repeats.insert(Fingerprint(0)));
    }
}
