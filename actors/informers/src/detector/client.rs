//! A reader's side of the change detector.

use std::sync::Arc;

use actix::{Addr, Recipient};
use muster_runtime::supervision::{tell, tell_past_limit};

use super::actor::{ChangeDetector, Judged, Track, Untrack};
use super::index::Reads;
use crate::subscription::next_serial;

/// Has the objects of one reader tracked, until it is dropped.
#[derive(Debug)]
pub struct DetectorClient {
    id: u64,
    detector: Addr<ChangeDetector>,
    /// Shared, because actix lets every new clone exceed the mailbox limit by one message.
    recipient: Arc<Recipient<Judged>>,
}

impl DetectorClient {
    /// Creates a client whose verdicts go to `recipient`.
    pub fn new(detector: Addr<ChangeDetector>, recipient: Recipient<Judged>) -> Self {
        Self {
            id: next_serial(),
            detector,
            recipient: Arc::new(recipient),
        }
    }

    /// Replaces the tracked objects. The reader must keep polling until it gets a verdict for these
    /// reads, and gets none if the detector's mailbox is full.
    pub fn track(&self, reads: Reads) {
        let track = Track {
            id: self.id,
            recipient: Arc::clone(&self.recipient),
            reads,
        };
        let _ = tell(&self.detector, track);
    }
}

impl Drop for DetectorClient {
    fn drop(&mut self) {
        // A destructor cannot retry. The number of readers bounds these messages.
        tell_past_limit(&self.detector, Untrack(self.id));
    }
}
