//! Resources that wait for another attempt after a failed send.

use std::collections::HashMap;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use muster_workqueue::{Backoff, BackoffPolicy};
use tokio::time::Instant;

use super::outbox::OutboxEntry;

/// First pause after something failed that is not the connection.
pub(super) const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// Longest pause.
pub(super) const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// After which time something is tried again that the broker has refused for good: its limits may
/// have been raised.
const PARKED_FOR: Duration = Duration::from_secs(30 * 60);

/// What could not be sent for reasons of its own: each waits for itself, so that none holds up what
/// can be sent.
#[derive(Default)]
pub(super) struct Refused {
    waiting: FuturesUnordered<BoxFuture<'static, (String, OutboxEntry)>>,
    pauses: HashMap<String, Backoff>,
}

impl Refused {
    pub(super) fn add(&mut self, uid: String, entry: OutboxEntry) {
        let pauses = self.pauses.entry(uid.clone()).or_insert_with(pauses);
        let pause = pauses.failed_without_jitter();
        let later = async move {
            tokio::time::sleep(pause).await;
            (uid, entry)
        };
        self.waiting.push(later.boxed());
    }

    pub(super) fn arrived(&mut self, uid: &str) {
        self.pauses.remove(uid);
    }

    /// The next whose pause is over; nothing if none waits.
    pub(super) async fn next(&mut self) -> Option<(String, OutboxEntry)> {
        self.waiting.next().await
    }
}

/// What the broker has refused for good, as it was: each is sent again when it changes, or after a long
/// time.
#[derive(Default)]
pub(super) struct Parked {
    waiting: HashMap<String, (Instant, OutboxEntry, String)>,
    /// When the first of them is due.
    pub(super) next: Option<Instant>,
}

impl Parked {
    pub(super) fn add(&mut self, uid: &str, entry: OutboxEntry, why: String) {
        let due = Instant::now() + PARKED_FOR;
        self.waiting.insert(uid.to_owned(), (due, entry, why));
        self.next.get_or_insert(due);
    }

    pub(super) fn remove(&mut self, uid: &str) {
        self.waiting.remove(uid);
    }

    /// Why the broker refused the resource, if it is parked.
    pub(super) fn refusal(&self, uid: &str) -> Option<String> {
        self.waiting.get(uid).map(|(_, _, why)| why.clone())
    }

    /// Those whose time has come.
    pub(super) fn take_due(&mut self) -> Vec<(String, OutboxEntry)> {
        let now = Instant::now();
        let due: Vec<_> = self
            .waiting
            .extract_if(|_, (due, ..)| *due <= now)
            .map(|(uid, (_, entry, _))| (uid, entry))
            .collect();
        self.next = self.waiting.values().map(|(due, ..)| *due).min();
        due
    }
}

pub(super) const fn pauses() -> Backoff {
    Backoff::new(BackoffPolicy::new(FIRST_PAUSE, LONGEST_PAUSE))
}
