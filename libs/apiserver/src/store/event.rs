//! Events, and the queues in which they wait for a watch.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use tokio::sync::Notify;

use super::change::Change;
use super::stored::Stored;
use crate::model::budget::{Budget, Lease};

/// The room that a queue keeps after a burst, in events.
const IDLE_CAPACITY: usize = 256;

/// One change, shared by the history and by all watches.
#[derive(Debug)]
pub(crate) struct Event {
    /// The object after the change; for a deletion its last state at the deletion's revision.
    pub(crate) object: Arc<Stored>,
    pub(crate) previous: Option<Arc<Stored>>,
    pub(crate) removed: bool,
    protobuf: OnceLock<Bytes>,
    budget: Arc<Budget>,
    _lease: Lease,
}

impl Event {
    pub(super) fn new(change: Change, budget: &Arc<Budget>) -> Self {
        let tombstone = change.removed.then_some(&change.object);
        for object in change.previous.iter().chain(tombstone) {
            object.supersede(budget);
        }
        Self {
            object: change.object,
            previous: change.previous,
            removed: change.removed,
            protobuf: OnceLock::new(),
            budget: budget.clone(),
            _lease: budget.charge(size_of::<Self>()),
        }
    }

    pub(crate) fn revision(&self) -> u64 {
        self.object.revision
    }

    /// Returns the object as protobuf. Watches share one result while the budget has room.
    pub(crate) fn protobuf(&self, encode: impl FnOnce() -> Bytes) -> Bytes {
        if self.protobuf.get().is_none() && self.budget.is_exceeded() {
            return encode();
        }
        self.protobuf
            .get_or_init(|| self.budget.track(encode()))
            .clone()
    }
}

/// The events that a watch has yet to send. Unlike a channel, it lets the store take them back from
/// a client that has stopped reading.
#[derive(Debug, Default)]
pub(crate) struct EventQueue {
    state: Mutex<Queued>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Queued {
    events: VecDeque<Arc<Event>>,
    closed: bool,
}

impl EventQueue {
    fn lock(&self) -> MutexGuard<'_, Queued> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues an event. If `capacity` events are waiting, closes the queue instead.
    pub(super) fn push(&self, event: &Arc<Event>, capacity: usize) {
        let mut state = self.lock();
        state.closed |= state.events.len() >= capacity;
        if !state.closed {
            state.events.push_back(event.clone());
        }
        drop(state);
        self.changed.notify_one();
    }

    /// Ends the watch after the queued events.
    pub(super) fn close(&self) {
        self.lock().closed = true;
        self.changed.notify_one();
    }

    /// Ends the watch without the queued events.
    pub(crate) fn revoke(&self) {
        *self.lock() = Queued {
            events: VecDeque::new(),
            closed: true,
        };
        self.changed.notify_one();
    }

    /// Returns the revision of the first queued event.
    pub(super) fn oldest(&self) -> Option<u64> {
        self.lock().events.front().map(|event| event.revision())
    }

    /// Returns whether every event so far has been taken.
    pub(crate) fn is_caught_up(&self) -> bool {
        let state = self.lock();
        state.events.is_empty() && !state.closed
    }

    /// Waits until there is an event or the queue is closed.
    pub(crate) async fn ready(&self) {
        while self.is_caught_up() {
            self.changed.notified().await;
        }
    }

    pub(crate) fn pop(&self) -> Option<Arc<Event>> {
        let events = &mut self.lock().events;
        if events.len() == 1 {
            events.shrink_to(IDLE_CAPACITY);
        }
        events.pop_front()
    }
}
