//! The resources that a client has yet to publish.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use muster_api::{ClusterName, ResourceId};
use muster_workqueue::Coalescer;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::backlog::Backlog;
use crate::Action;

/// The deletions of orphans that may wait for one cluster's specs. An agent chooses their UIDs, and
/// can prolong the wait. Its next request brings up those that did not fit.
const MAX_HELD_ORPHANS: usize = 10_000;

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
        /// Whether it only tells the agent that the source does not have the resource.
        is_absent: bool,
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
    /// The clusters that have asked for more specs than they may get at once.
    paced: HashMap<ClusterName, Paced>,
}

/// What is held back for one cluster.
#[derive(Debug, Default)]
struct Paced {
    specs: Backlog,
    /// They follow the last of the specs.
    orphans: Coalescer<ResourceId, OutboxEntry>,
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
        while self.responding.is_empty() {
            let (uid, entry) = self.orphans.pop()?;
            if let OutboxEntry::Forget { cluster, .. } = &entry
                && let Some(paced) = self.paced.get_mut(cluster)
            {
                if paced.orphans.len() < MAX_HELD_ORPHANS {
                    paced.orphans.push(uid, entry);
                }
            } else {
                return Some((uid, entry));
            }
        }
        None
    }

    /// Queues what a cluster has room for, and keeps the rest.
    fn release(&mut self, cluster: ClusterName, mut paced: Paced) {
        let now = Instant::now();
        while let Some(uid) = paced.specs.release(now) {
            self.push_unless_queued(&uid, OutboxEntry::Change(Action::ResyncResponse));
        }
        if paced.specs.waiting() > 0 {
            self.paced.insert(cluster, paced);
            return;
        }
        for (uid, entry) in paced.orphans.drain() {
            self.push_unless_queued(&uid, entry);
        }
    }

    /// Queues an entry that was held back. One that is queued by now is newer.
    fn push_unless_queued(&mut self, uid: &str, entry: OutboxEntry) {
        if self.waiting(uid).is_none() {
            self.push(uid, entry);
        }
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

    /// Queues the specs that a cluster is missing, at the pace of its statuses. The `amended` ones
    /// changed without a new version, so it may be missing them too.
    pub(super) fn add_missing(
        &self,
        cluster: &ClusterName,
        missing: Vec<ResourceId>,
        amended: Vec<ResourceId>,
    ) {
        let mut state = self.state();
        let mut paced = state.paced.remove(cluster).unwrap_or_default();
        for uid in &missing {
            // The source has it again.
            state.orphans.remove(uid);
            // A resend after a reconnect would bypass the pace.
            if !paced.specs.is_released(uid) {
                state.responses.remove(uid);
            }
        }
        paced.specs.replace(missing);
        paced.specs.add_amended(amended);
        state.release(cluster.clone(), paced);
        self.entry_added.notify_one();
    }

    /// Records that a cluster has sent a status, which makes room for another missing spec.
    /// `is_current` is whether it shows that the cluster has the current spec.
    pub(super) fn answered(&self, cluster: &str, uid: &str, is_current: bool) {
        let mut state = self.state();
        if let Some((cluster, mut paced)) = state.paced.remove_entry(cluster) {
            paced.specs.answered(uid, is_current);
            state.release(cluster, paced);
            self.entry_added.notify_one();
        }
    }

    /// Returns when [`Self::release_overdue`] is due.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let state = self.state();
        state
            .paced
            .values()
            .filter_map(|it| it.specs.next_timeout())
            .min()
    }

    /// Queues missing specs in place of those whose status is overdue.
    pub(super) fn release_overdue(&self) {
        let mut state = self.state();
        for (cluster, paced) in std::mem::take(&mut state.paced) {
            state.release(cluster, paced);
        }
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
        let queued = state.changes.len() + state.responses.len() + state.orphans.len();
        let paced = state
            .paced
            .values()
            .map(|it| it.specs.waiting() + it.orphans.len());
        queued + paced.sum::<usize>() + state.in_flight.len()
    }
}

#[cfg(test)]
mod tests {
    use super::super::backlog::{STATUS_TIMEOUT, WINDOW};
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
            is_absent: false,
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

    fn numbered(numbers: impl Iterator<Item = usize>) -> Vec<ResourceId> {
        numbers.map(|number| number.to_string().into()).collect()
    }

    fn sent(outbox: &Outbox) -> Vec<ResourceId> {
        let uids = std::iter::from_fn(|| outbox.pop()).map(|(uid, _)| uid);
        uids.inspect(|uid| outbox.done(uid)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn missing_specs_wait_for_a_status_or_its_timeout() {
        let outbox = Outbox::default();
        outbox.add_missing(&"a".into(), numbered(0..WINDOW + 2), vec![]);
        assert_eq!(sent(&outbox), numbered(0..WINDOW));
        assert_eq!(outbox.len(), 2);

        outbox.add("new", CREATE);
        outbox.add_missing(&"b".into(), vec!["other".into()], vec![]);
        outbox.answered("b", "0", true);
        outbox.release_overdue();
        assert_eq!(sent(&outbox), ["new", "other"]);

        outbox.answered("a", "0", true);
        assert_eq!(sent(&outbox), [WINDOW.to_string()]);
        assert_eq!(outbox.next_timeout(), Some(Instant::now() + STATUS_TIMEOUT));
        tokio::time::advance(STATUS_TIMEOUT).await;
        outbox.release_overdue();
        assert_eq!(sent(&outbox), [(WINDOW + 1).to_string()]);
        assert_eq!((outbox.len(), outbox.next_timeout()), (0, None));
    }

    #[tokio::test(start_paused = true)]
    async fn a_second_request_gets_the_unanswered_specs_last() {
        let outbox = Outbox::default();
        outbox.add_missing(&"a".into(), numbered(0..WINDOW + 2), vec![]);
        sent(&outbox);
        outbox.add_missing(
            &"a".into(),
            numbered([0, 2 * WINDOW, WINDOW].into_iter()),
            vec![],
        );
        for uid in ["1", "2", "3"] {
            outbox.answered("a", uid, true);
        }
        assert_eq!(sent(&outbox), numbered([WINDOW, 2 * WINDOW, 0].into_iter()));
        assert_eq!(outbox.len(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn amended_specs_go_last_and_outlast_requests_and_statuses() {
        let outbox = Outbox::default();
        outbox.add_missing(
            &"a".into(),
            numbered(0..WINDOW),
            vec!["amended".into(), "0".into()],
        );
        assert_eq!(sent(&outbox), numbered(0..WINDOW));
        outbox.add_missing(&"a".into(), vec![], vec![]);
        outbox.answered("a", "amended", true);
        assert!(sent(&outbox).is_empty());
        outbox.answered("a", "0", true);
        assert_eq!(sent(&outbox), ["amended"]);
        assert_eq!(outbox.len(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_queued_resend_of_a_missing_spec_is_paced_too() {
        let outbox = Outbox::default();
        for uid in numbered(0..=WINDOW) {
            outbox.add(&uid, OutboxEntry::Change(Action::ResyncResponse));
        }
        outbox.add_missing(&"a".into(), numbered(0..=WINDOW), vec![]);
        assert_eq!(sent(&outbox), numbered(0..WINDOW));
        assert_eq!(outbox.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn orphans_wait_for_the_missing_specs_of_their_own_cluster() {
        let outbox = Outbox::default();
        outbox.add_missing(&"a".into(), numbered(0..=WINDOW), vec![]);
        sent(&outbox);
        for (uid, cluster) in [("held", "a"), ("back", "a"), ("other", "b")] {
            let (cluster, version) = (cluster.into(), 1);
            outbox.add(
                uid,
                OutboxEntry::Forget {
                    cluster,
                    version,
                    is_absent: false,
                },
            );
        }
        assert_eq!(sent(&outbox), ["other"]);
        outbox.add("back", CREATE);
        outbox.answered("a", "0", true);
        assert_eq!(outbox.pop(), Some(pair("back", CREATE)));
        assert_eq!(sent(&outbox), [&WINDOW.to_string(), "held"]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_orphans_that_wait_for_specs_are_bounded() {
        let outbox = Outbox::default();
        outbox.add_missing(&"a".into(), numbered(0..=WINDOW), vec![]);
        for number in 0..=MAX_HELD_ORPHANS {
            let (cluster, version) = ("a".into(), 1);
            outbox.add(
                &format!("orphan-{number}"),
                OutboxEntry::Forget {
                    cluster,
                    version,
                    is_absent: false,
                },
            );
        }
        assert_eq!(sent(&outbox).len(), WINDOW);
        assert_eq!(outbox.len(), 1 + MAX_HELD_ORPHANS);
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
