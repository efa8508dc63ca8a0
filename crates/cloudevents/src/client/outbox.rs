//! The resources that a client has yet to publish.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use muster_api::{ClusterName, ResourceId};
use muster_workqueue::Coalescer;
use tokio::sync::Notify;

use crate::Action;

/// The event to send for a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum OutboxEntry {
    /// The current state of the resource, sent with this action.
    Change(Action),
    /// The current state of a resource whose agent has a version that the source has lost.
    Rewind {
        /// The version that the agent has.
        from: i64,
    },
    /// The deletion of a resource that the source does not have.
    Forget {
        /// The destination cluster.
        cluster: ClusterName,
        /// The version that the agent has.
        version: i64,
    },
}

impl OutboxEntry {
    /// Returns whether sending this entry makes a `newer` one redundant.
    const fn covers(&self, newer: &Self) -> bool {
        matches!(
            (self, newer),
            (
                Self::Change(Action::CreateRequest),
                Self::Change(Action::UpdateRequest)
            ) | (Self::Change(_), Self::Change(Action::ResyncResponse))
                | (Self::Rewind { .. }, Self::Change(_))
        )
    }
}

/// Pending events, coalesced by resource UID.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    state: Mutex<State>,
    entry_added: Notify,
    /// Peers to send a resync request to.
    resync_peers: Mutex<BTreeSet<String>>,
    peer_added: Notify,
}

#[derive(Debug, Default)]
struct State {
    changes: Coalescer<ResourceId, OutboxEntry>,
    /// Resync responses. There can be many, so they are sent after all changes.
    responses: Coalescer<ResourceId, OutboxEntry>,
    /// Deletions of orphans, which wait for the responses to arrive. A response may replace an
    /// orphan under a new UID, and what they have in common must not be deleted in between.
    orphans: Coalescer<ResourceId, OutboxEntry>,
    /// The responses in flight, except those that wait for a retry.
    responding: HashSet<ResourceId>,
    /// Resources being sent. A newer entry is held here, so that it cannot overtake the send.
    in_flight: HashMap<ResourceId, Option<OutboxEntry>>,
}

impl State {
    fn waiting(&self, uid: &str) -> Option<&OutboxEntry> {
        match self.in_flight.get(uid) {
            Some(held) => held.as_ref(),
            None => [&self.changes, &self.responses, &self.orphans]
                .into_iter()
                .find_map(|queue| queue.get(uid)),
        }
    }

    fn push(&mut self, uid: &str, entry: OutboxEntry) {
        if self.waiting(uid).is_some_and(|older| older.covers(&entry)) {
            return;
        }
        if let Some(held) = self.in_flight.get_mut(uid) {
            *held = Some(entry);
            return;
        }
        let (changes, responses, orphans) =
            (&mut self.changes, &mut self.responses, &mut self.orphans);
        let (queue, others) = match entry {
            OutboxEntry::Forget { .. } => (orphans, [changes, responses]),
            OutboxEntry::Change(Action::ResyncResponse) => (responses, [changes, orphans]),
            _ => (changes, [responses, orphans]),
        };
        for other in others {
            other.remove(uid);
        }
        queue.push(uid.into(), entry);
    }

    fn pop(&mut self) -> Option<(ResourceId, OutboxEntry)> {
        if let Some(change) = self.changes.pop() {
            return Some(change);
        }
        if let Some((uid, entry)) = self.responses.pop() {
            self.responding.insert(uid.clone());
            return Some((uid, entry));
        }
        self.responding.is_empty().then(|| self.orphans.pop())?
    }
}

impl Outbox {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn resync_peers(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.resync_peers
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues an event for a resource.
    pub(super) fn add(&self, uid: &str, entry: OutboxEntry) {
        self.state().push(uid, entry);
        self.entry_added.notify_one();
    }

    /// Queues a resync with a peer that may have just connected. Either side may have missed
    /// events.
    pub(super) fn request_resync(&self, name: &str) {
        self.resync_peers().insert(name.to_owned());
        self.peer_added.notify_one();
    }

    /// Waits until there are peers to resync with.
    pub(super) async fn has_resync_peers(&self) {
        while self.resync_peers().is_empty() {
            self.peer_added.notified().await;
        }
    }

    /// Takes the peers to resync with.
    pub(super) fn take_resync_peers(&self) -> BTreeSet<String> {
        std::mem::take(&mut *self.resync_peers())
    }

    /// Returns whether an event for this resource is queued.
    pub(super) fn contains(&self, uid: &str) -> bool {
        self.state().waiting(uid).is_some()
    }

    /// Removes the next entry and marks its resource as in flight.
    pub(super) fn pop(&self) -> Option<(ResourceId, OutboxEntry)> {
        let mut state = self.state();
        let (uid, entry) = state.pop()?;
        state.in_flight.insert(uid.clone(), None);
        Some((uid, entry))
    }

    /// Ends a send that needs no retry.
    pub(super) fn done(&self, uid: &str) {
        self.finish(uid, None);
    }

    /// Ends a failed send and queues `entry` again, unless there is a newer one.
    pub(super) fn failed(&self, uid: &str, entry: OutboxEntry) {
        self.finish(uid, Some(entry));
    }

    /// Records that a send waits for its retry, which orphans do not wait for.
    pub(super) fn delayed(&self, uid: &str) {
        self.state().responding.remove(uid);
    }

    fn finish(&self, uid: &str, retry: Option<OutboxEntry>) {
        let mut state = self.state();
        state.responding.remove(uid);
        if let Some(entry) = state.in_flight.remove(uid).flatten().or(retry) {
            state.push(uid, entry);
            drop(state);
            self.entry_added.notify_one();
        }
    }

    /// Waits until an entry may have been added.
    pub(super) async fn notified(&self) {
        self.entry_added.notified().await;
    }

    /// Returns the number of queued and in-flight resources.
    pub(super) fn len(&self) -> usize {
        let state = self.state();
        state.changes.len() + state.responses.len() + state.orphans.len() + state.in_flight.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CREATE: OutboxEntry = OutboxEntry::Change(Action::CreateRequest);
    const UPDATE: OutboxEntry = OutboxEntry::Change(Action::UpdateRequest);
    const RESPONSE: OutboxEntry = OutboxEntry::Change(Action::ResyncResponse);

    fn drained(outbox: &Outbox) -> Vec<(ResourceId, OutboxEntry)> {
        std::iter::from_fn(|| outbox.pop()).collect()
    }

    fn pair(uid: &str, entry: OutboxEntry) -> (ResourceId, OutboxEntry) {
        (uid.into(), entry)
    }

    #[test]
    fn changes_to_one_resource_are_coalesced() {
        let outbox = Outbox::default();
        outbox.add("a", CREATE);
        outbox.add("b", UPDATE);
        outbox.add("a", UPDATE);
        assert_eq!(outbox.len(), 2);
        assert_eq!(drained(&outbox), [pair("a", CREATE), pair("b", UPDATE)]);
        assert_eq!(outbox.len(), 2, "in flight");
        outbox.done("a");
        outbox.done("b");
        assert_eq!(outbox.len(), 0);
    }

    #[test]
    fn changes_are_sent_before_resync_responses() {
        let outbox = Outbox::default();
        let forget = OutboxEntry::Forget {
            cluster: "c".into(),
            version: 7,
        };
        outbox.add("a", RESPONSE);
        outbox.add("orphan", forget.clone());
        outbox.add("b", RESPONSE);
        outbox.add("c", UPDATE);
        outbox.add("b", UPDATE);
        outbox.add("c", RESPONSE);
        let expected = [pair("c", UPDATE), pair("b", UPDATE), pair("a", RESPONSE)];
        assert_eq!(drained(&outbox), expected);
        // An orphan waits for the responses, but not for their retries.
        outbox.delayed("a");
        assert_eq!(drained(&outbox), [pair("orphan", forget)]);
    }

    #[test]
    fn a_resource_has_at_most_one_send_in_flight() {
        let outbox = Outbox::default();
        outbox.add("a", UPDATE);
        assert_eq!(outbox.pop(), Some(pair("a", UPDATE)));
        outbox.add("a", UPDATE);
        assert_eq!(outbox.pop(), None);
        outbox.done("a");
        assert_eq!(outbox.pop(), Some(pair("a", UPDATE)));
        outbox.done("a");
        assert_eq!(outbox.pop(), None);
    }

    #[test]
    fn a_failed_entry_is_retried_unless_superseded() {
        let outbox = Outbox::default();
        outbox.add("a", CREATE);
        outbox.pop();
        outbox.failed("a", CREATE);
        assert_eq!(outbox.pop(), Some(pair("a", CREATE)));
        outbox.add("a", OutboxEntry::Change(Action::DeleteRequest));
        outbox.failed("a", CREATE);
        let delete = OutboxEntry::Change(Action::DeleteRequest);
        assert_eq!(outbox.pop(), Some(pair("a", delete)));
        assert_eq!(outbox.len(), 1);
    }

    #[tokio::test]
    async fn resync_peers_are_deduplicated_and_taken_together() {
        let outbox = Outbox::default();
        for name in ["a", "b", "a"] {
            outbox.request_resync(name);
        }
        let both = BTreeSet::from(["a".to_owned(), "b".to_owned()]);
        outbox.has_resync_peers().await;
        assert_eq!(outbox.take_resync_peers(), both);
        assert!(outbox.take_resync_peers().is_empty());
    }

    #[tokio::test]
    async fn adding_an_entry_wakes_the_sender() {
        let outbox = Outbox::default();
        outbox.add("a", UPDATE);
        outbox.notified().await;
    }
}
