//! What has changed and is not at the broker yet.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};

use muster_workqueue::Coalescer;
use tokio::sync::Notify;

use crate::Action;

/// The event to send for a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum OutboxEntry {
    /// How it is, by an event of this action.
    Change(Action),
    /// That its source does not have it.
    Forget {
        /// For whom it is.
        cluster: String,
        /// The version that the agent has.
        version: i64,
    },
}

impl OutboxEntry {
    /// Whether sending this entry makes a `newer` one redundant.
    const fn covers(&self, newer: &Self) -> bool {
        matches!(
            (self, newer),
            (
                Self::Change(Action::CreateRequest),
                Self::Change(Action::UpdateRequest)
            ) | (Self::Change(_), Self::Change(Action::ResyncResponse))
        )
    }

    /// Answers to a request may be many: what has just changed goes first.
    const fn is_answer(&self) -> bool {
        matches!(
            self,
            Self::Change(Action::ResyncResponse) | Self::Forget { .. }
        )
    }
}

/// Uids by what is to be said of them. Each is in it once, however often it changes.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    state: Mutex<State>,
    more: Notify,
    /// Who is to be asked for what may have been missed.
    to_ask: Mutex<BTreeSet<String>>,
    more_to_ask: Notify,
}

#[derive(Debug, Default)]
struct State {
    changes: Coalescer<String, OutboxEntry>,
    /// Resync responses, which are sent after all changes.
    answers: Coalescer<String, OutboxEntry>,
    /// Resources being sent. A newer entry is held here, so that it cannot overtake the send.
    in_flight: HashMap<String, Option<OutboxEntry>>,
}

impl State {
    fn waiting(&self, uid: &str) -> Option<&OutboxEntry> {
        match self.in_flight.get(uid) {
            Some(held) => held.as_ref(),
            None => self.changes.get(uid).or_else(|| self.answers.get(uid)),
        }
    }

    fn push(&mut self, uid: &str, entry: OutboxEntry) {
        if self.waiting(uid).is_some_and(|older| older.covers(&entry)) {
            return;
        }
        if let Some(held) = self.in_flight.get_mut(uid) {
            *held = Some(entry);
        } else if entry.is_answer() {
            self.changes.remove(uid);
            self.answers.push(uid.to_owned(), entry);
        } else {
            self.answers.remove(uid);
            self.changes.push(uid.to_owned(), entry);
        }
    }
}

impl Outbox {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues an event for a resource.
    pub(super) fn add(&self, uid: &str, entry: OutboxEntry) {
        self.state().push(uid, entry);
        self.more.notify_one();
    }

    /// The other side has come, or may have: it may have missed what was said, and what it said may
    /// have been missed.
    pub(super) fn ask(&self, name: &str) {
        let mut to_ask = self.to_ask.lock().unwrap_or_else(PoisonError::into_inner);
        to_ask.insert(name.to_owned());
        drop(to_ask);
        self.more_to_ask.notify_one();
    }

    /// All who are to be asked, once there are some.
    pub(super) async fn take_resync_peers(&self) -> BTreeSet<String> {
        loop {
            let to_ask =
                std::mem::take(&mut *self.to_ask.lock().unwrap_or_else(PoisonError::into_inner));
            if !to_ask.is_empty() {
                return to_ask;
            }
            self.more_to_ask.notified().await;
        }
    }

    /// Removes the next entry and marks its resource as in flight.
    pub(super) fn pop(&self) -> Option<(String, OutboxEntry)> {
        let mut state = self.state();
        let (uid, entry) = state.changes.pop().or_else(|| state.answers.pop())?;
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

    fn finish(&self, uid: &str, retry: Option<OutboxEntry>) {
        let mut state = self.state();
        if let Some(entry) = state.in_flight.remove(uid).flatten().or(retry) {
            state.push(uid, entry);
            drop(state);
            self.more.notify_one();
        }
    }

    /// Done when there may be more than before.
    pub(super) async fn more(&self) {
        self.more.notified().await;
    }

    /// How many are not at the broker yet.
    pub(super) fn len(&self) -> usize {
        let state = self.state();
        state.changes.len() + state.answers.len() + state.in_flight.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CREATE: OutboxEntry = OutboxEntry::Change(Action::CreateRequest);
    const UPDATE: OutboxEntry = OutboxEntry::Change(Action::UpdateRequest);
    const ANSWER: OutboxEntry = OutboxEntry::Change(Action::ResyncResponse);

    fn drained(outbox: &Outbox) -> Vec<(String, OutboxEntry)> {
        std::iter::from_fn(|| outbox.pop()).collect()
    }

    fn pair(uid: &str, entry: OutboxEntry) -> (String, OutboxEntry) {
        (uid.to_owned(), entry)
    }

    #[test]
    fn each_is_sent_once_however_often_it_changes() {
        let outbox = Outbox::default();
        outbox.add("a", CREATE);
        outbox.add("b", UPDATE);
        outbox.add("a", UPDATE);
        assert_eq!(outbox.len(), 2);
        assert_eq!(drained(&outbox), [pair("a", CREATE), pair("b", UPDATE)]);
        assert_eq!(outbox.len(), 2, "on their way");
        outbox.done("a");
        outbox.done("b");
        assert_eq!(outbox.len(), 0);
    }

    #[test]
    fn what_has_changed_goes_before_what_was_asked_for() {
        let outbox = Outbox::default();
        let forget = OutboxEntry::Forget {
            cluster: "c".to_owned(),
            version: 7,
        };
        outbox.add("a", ANSWER);
        outbox.add("orphan", forget.clone());
        outbox.add("b", ANSWER);
        outbox.add("c", UPDATE);
        outbox.add("b", UPDATE);
        outbox.add("c", ANSWER);
        let expected = [
            pair("c", UPDATE),
            pair("b", UPDATE),
            pair("a", ANSWER),
            pair("orphan", forget),
        ];
        assert_eq!(drained(&outbox), expected);
    }

    #[test]
    fn none_overtakes_itself() {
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
    fn what_failed_is_sent_again_as_it_then_is() {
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
    async fn all_who_are_to_be_asked_are_asked_at_once() {
        let outbox = Outbox::default();
        for name in ["a", "b", "a"] {
            outbox.ask(name);
        }
        let both = BTreeSet::from(["a".to_owned(), "b".to_owned()]);
        assert_eq!(outbox.take_resync_peers().await, both);
        assert!(outbox.to_ask.lock().unwrap().is_empty());
    }

    #[tokio::test]
    async fn whoever_waits_is_woken() {
        let outbox = Outbox::default();
        outbox.add("a", UPDATE);
        outbox.more().await;
    }
}
