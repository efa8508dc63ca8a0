//! Resources that wait for another attempt after a failed send.

use std::collections::HashMap;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use muster_api::ResourceId;
use muster_workqueue::{Backoff, BackoffPolicy};
use tokio::time::Instant;

use super::outbox::OutboxEntry;

/// Initial retry delay for failures other than connection errors.
pub(super) const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
/// Maximum retry delay.
pub(super) const MAX_BACKOFF: Duration = Duration::from_secs(60);

/// Delay before retrying a permanently refused message, in case the broker's limits were raised.
const PARKED_RETRY_DELAY: Duration = Duration::from_secs(30 * 60);

/// Resources that failed temporarily. Each has its own backoff, so that it does not block others.
#[derive(Default)]
pub(super) struct RetryQueue {
    waiting: FuturesUnordered<BoxFuture<'static, (ResourceId, OutboxEntry)>>,
    backoffs: HashMap<ResourceId, Backoff>,
}

impl RetryQueue {
    pub(super) fn add(&mut self, uid: ResourceId, entry: OutboxEntry) {
        let backoff = self.backoffs.entry(uid.clone()).or_insert_with(backoff);
        let pause = backoff.failed_without_jitter();
        let later = async move {
            tokio::time::sleep(pause).await;
            (uid, entry)
        };
        self.waiting.push(later.boxed());
    }

    pub(super) fn reset(&mut self, uid: &str) {
        self.backoffs.remove(uid);
    }

    /// Waits for the next entry that is due. Returns `None` if there are no entries.
    pub(super) async fn next(&mut self) -> Option<(ResourceId, OutboxEntry)> {
        self.waiting.next().await
    }
}

/// Permanently refused resources. Each is retried when it changes, or after [`PARKED_RETRY_DELAY`].
#[derive(Default)]
pub(super) struct Parked {
    waiting: HashMap<ResourceId, (Instant, OutboxEntry, String)>,
    /// The earliest retry time.
    pub(super) next: Option<Instant>,
}

impl Parked {
    pub(super) fn add(&mut self, uid: &str, entry: OutboxEntry, reason: String) {
        let due = Instant::now() + PARKED_RETRY_DELAY;
        self.waiting.insert(uid.into(), (due, entry, reason));
        self.next.get_or_insert(due);
    }

    pub(super) fn remove(&mut self, uid: &str) {
        self.waiting.remove(uid);
    }

    /// Returns why the broker refused the resource, if it is parked.
    pub(super) fn refusal(&self, uid: &str) -> Option<String> {
        self.waiting.get(uid).map(|(_, _, reason)| reason.clone())
    }

    /// Removes and returns the entries that are due.
    pub(super) fn take_due(&mut self) -> Vec<(ResourceId, OutboxEntry)> {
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

pub(super) const fn backoff() -> Backoff {
    Backoff::new(BackoffPolicy::new(INITIAL_BACKOFF, MAX_BACKOFF))
}
