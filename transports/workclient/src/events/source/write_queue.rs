//! Schedules the writes to the hub API.

use std::collections::HashSet;

use muster_api::ResourceId;
use muster_workqueue::Coalescer;

/// Maximum number of concurrent writes. Each takes a few milliseconds.
const MAX_IN_FLIGHT: usize = 16;

/// The UIDs of works with a pending write. A work has at most one write in flight.
#[derive(Debug, Default)]
pub(super) struct WriteQueue {
    /// Each with its number of consecutive failures.
    ready: Coalescer<ResourceId, u32>,
    in_flight: HashSet<ResourceId>,
    backing_off: HashSet<ResourceId>,
}

impl WriteQueue {
    /// Queues a work, unless it is already queued, being written or waiting for a retry.
    pub(super) fn push(&mut self, uid: ResourceId) {
        if !self.in_flight.contains(&uid) && !self.backing_off.contains(&uid) {
            self.ready.merge(uid, 0, |_, _| {});
        }
    }

    /// Takes the next work and its number of consecutive failures, if a slot is free.
    pub(super) fn pop(&mut self) -> Option<(ResourceId, u32)> {
        if self.in_flight.len() >= MAX_IN_FLIGHT {
            return None;
        }
        let (uid, failures) = self.ready.pop()?;
        self.in_flight.insert(uid.clone());
        Some((uid, failures))
    }

    /// Frees the work's slot.
    pub(super) fn finish(&mut self, uid: &str) {
        self.in_flight.remove(uid);
    }

    /// Frees the work's slot and holds the work back until [`retry`](Self::retry).
    pub(super) fn fail(&mut self, uid: ResourceId) {
        self.finish(&uid);
        self.backing_off.insert(uid);
    }

    pub(super) fn retry(&mut self, uid: ResourceId, failures: u32) {
        self.backing_off.remove(&uid);
        self.ready.push(uid, failures);
    }

    pub(super) fn len(&self) -> usize {
        self.ready.len() + self.in_flight.len() + self.backing_off.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_work_is_held_back_while_in_flight_or_backing_off() {
        let mut queue = WriteQueue::default();
        queue.push("a".into());
        queue.pop().unwrap();
        queue.push("a".into());
        assert_eq!(queue.pop(), None);
        queue.fail("a".into());
        queue.push("a".into());
        assert_eq!((queue.pop(), queue.len()), (None, 1));
        let failures = 1;
        queue.retry("a".into(), failures);
        queue.push("a".into());
        assert_eq!(queue.pop(), Some(("a".into(), failures)));
    }

    #[test]
    fn a_failed_write_frees_its_slot() {
        let mut queue = WriteQueue::default();
        for uid in 0..=MAX_IN_FLIGHT {
            queue.push(uid.to_string().into());
        }
        assert_eq!(std::iter::from_fn(|| queue.pop()).count(), MAX_IN_FLIGHT);
        queue.fail("0".into());
        assert!(queue.pop().is_some());
    }
}
