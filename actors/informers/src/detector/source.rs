//! The task that follows the metadata of one scope: by a watch while it can borrow a slot, and
//! otherwise by one list per poll round.

use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use futures::TryStreamExt;
use kube::Client;
use kube::runtime::watcher;
use muster_kubeclient::{Collection, ListTooLarge, Step, Steps, Versioned, answer_of, list_watch};
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use muster_runtime::watching::WATCH_TIMEOUT_SECONDS;
use muster_watchrules::watch_plan::WatchKey;
use serde::Deserialize;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::stamp::{PartialObject, Stamp};
use crate::api::watch_request;
use crate::coverage::Denial;
use crate::supervisor::{Borrow, WatchSupervisor};

const LIST_TIMEOUT: Duration = Duration::from_secs(30);

/// The size of a list that is always accepted, if a watch follows and if it is repeated each round.
const BASE_BYTES_ONCE: usize = 4 << 20;
const BASE_BYTES_REPEATED: usize = 256 << 10;
/// What each tracked object adds to that: reading it costs about as much as this part of a list.
const BYTES_PER_OBJECT: usize = 64 << 10;
const MAX_LIST_BYTES: usize = 64 << 20;

/// A watch is too busy with more updates per minute than this, plus four for each object in its
/// scope. Lists are cheaper by then.
const BASE_UPDATES: usize = 1_000;
const UPDATES_PER_OBJECT: usize = 4;
const CHURN_WINDOW: Duration = Duration::from_secs(60);

/// How long a scope is not asked for again after it was refused, too large or too busy.
pub(super) const RETRY_AFTER: Duration = Duration::from_secs(600);

/// A message from a source to the detector.
#[derive(Debug)]
pub(super) struct Report {
    /// The ID of the source.
    pub(super) source: u64,
    pub(super) event: SourceEvent,
}

/// What a source learns.
#[derive(Debug)]
pub(super) enum SourceEvent {
    /// The objects of the scope. `is_poll` marks the list that stands in for a round of polls.
    Listed { items: Items, is_poll: bool },
    /// An object was changed, or deleted if it has no stamp.
    Changed(Item),
    /// Changes go unnoticed until the next list.
    Failed { is_poll: bool },
    /// The scope cannot be listed, and the source has ended.
    Unusable { is_poll: bool, error: SourceError },
}

#[derive(Debug, Clone, Deserialize)]
#[serde(from = "PartialObject")]
pub(super) struct Item {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) stamp: Option<Stamp>,
    resource_version: String,
}

impl From<PartialObject> for Item {
    fn from(PartialObject { metadata }: PartialObject) -> Self {
        Self {
            stamp: metadata.stamp(),
            namespace: metadata.namespace,
            name: metadata.name,
            resource_version: metadata.resource_version,
        }
    }
}

impl Versioned for Item {
    fn resource_version(&self) -> Option<&str> {
        Some(&self.resource_version)
    }

    fn namespace_and_name(&self) -> (&str, &str) {
        (&self.namespace, &self.name)
    }
}

/// The items of a list, ordered by namespace and name.
#[derive(Debug)]
pub(super) struct Items(Vec<Item>);

impl Items {
    pub(super) fn find(&self, namespace: &str, name: &str) -> Option<Stamp> {
        let place = |item: &Item| (&*item.namespace, &*item.name).cmp(&(namespace, name));
        self.0[self.0.binary_search_by(place).ok()?].stamp
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error(transparent)]
    Request(watcher::Error),
    #[error("the API server responded with status {0}")]
    Status(u16),
    #[error("failed to parse the list: {0}")]
    Parse(#[source] serde_json::Error),
    #[error("the request timed out")]
    TimedOut(#[from] tokio::time::error::Elapsed),
    #[error(transparent)]
    TooLarge(ListTooLarge),
    #[error("the watch has too many events")]
    TooBusy,
}

impl From<watcher::Error> for SourceError {
    fn from(error: watcher::Error) -> Self {
        use watcher::Error::InitialListFailed;
        if let InitialListFailed(kube::Error::Service(cause)) = &error
            && let Some(too_large) = cause.downcast_ref::<ListTooLarge>()
        {
            return Self::TooLarge(*too_large);
        }
        match error {
            InitialListFailed(kube::Error::Api(status)) => Self::Status(status.code),
            InitialListFailed(kube::Error::SerdeError(error)) => Self::Parse(error),
            other => Self::Request(other),
        }
    }
}

impl SourceError {
    fn code(&self) -> Option<u16> {
        match self {
            Self::Request(error) => answer_of(error).map(|status| status.code),
            Self::Status(code) => Some(*code),
            _ => None,
        }
    }

    /// Returns whether an early retry would end the same way.
    fn is_lasting(&self) -> bool {
        matches!(
            self,
            Self::TooLarge(_)
                | Self::TooBusy
                | Self::Parse(_)
                | Self::Request(watcher::Error::NoResourceVersion)
        ) || self.code().and_then(Denial::from_code).is_some()
    }
}

/// What the sources of one cluster share.
#[derive(Clone)]
pub(super) struct SourceDeps {
    pub(super) client: Client,
    pub(super) supervisor: Addr<WatchSupervisor>,
    /// One permit per list in progress, which bounds their memory.
    pub(super) lists: Arc<Semaphore>,
    /// Boxed, because even an idle channel has room for 32 events.
    pub(super) events: mpsc::Sender<Box<Report>>,
}

pub(super) struct Source {
    pub(super) deps: SourceDeps,
    pub(super) id: u64,
    pub(super) key: WatchKey,
    pub(super) interval: Duration,
    /// Whether the plan wants a watch.
    pub(super) may_watch: bool,
    /// The number of tracked objects in the scope.
    pub(super) objects: watch::Receiver<usize>,
}

impl Source {
    /// Runs until it is cancelled, or the scope turns out to be unusable.
    pub(super) async fn run(self) {
        let mut backoff = Backoff::new(BackoffPolicy::REQUEST);
        let collection = Arc::new(self.collection());
        let mut watch_from = Instant::now();
        let mut is_poll = false;
        loop {
            // The same jitter as that of polls.
            let round = self.interval.mul_f64(rand::random_range(1.0..1.25));
            // Each round starts with a list, which makes up for the time without a watch.
            let mut steps = list_watch(Arc::clone(&collection), Arc::default());
            let (delay, next_is_poll) = match self.list(&mut steps).await {
                Ok(items) => {
                    let size = items.0.len();
                    self.send(SourceEvent::Listed { items, is_poll }).await;
                    let watched = if self.may_watch && watch_from <= Instant::now() {
                        self.watch_on_loan(steps, size).await
                    } else {
                        Ok(())
                    };
                    match watched {
                        Ok(()) => (round, true),
                        Err(error) if error.is_lasting() => {
                            debug!(scope = %self.key, %error, "stopped a metadata watch, listing instead");
                            watch_from = Instant::now() + RETRY_AFTER;
                            (round, true)
                        }
                        Err(error) => {
                            // The next list makes up for an expired version.
                            if error.code() != Some(410) {
                                self.failed(&error, false).await;
                            }
                            (backoff.failed().min(round), false)
                        }
                    }
                }
                Err(error) if error.is_lasting() => {
                    return self.send(SourceEvent::Unusable { is_poll, error }).await;
                }
                Err(error) => {
                    self.failed(&error, is_poll).await;
                    (backoff.failed(), false)
                }
            };
            is_poll = next_is_poll;
            sleep(delay).await;
        }
    }

    async fn send(&self, event: SourceEvent) {
        // If the detector is gone, this task is about to be cancelled.
        let source = self.id;
        let _ = self
            .deps
            .events
            .send(Box::new(Report { source, event }))
            .await;
    }

    async fn failed(&self, error: &SourceError, is_poll: bool) {
        // The polls that follow report the error, if it affects them too.
        debug!(scope = %self.key, %error, "failed to follow metadata, polling instead");
        self.send(SourceEvent::Failed { is_poll }).await;
    }

    /// Returns the metadata of the scope. Its lists are limited to the size beyond which reading the
    /// tracked objects is cheaper.
    fn collection(&self) -> Collection {
        let (api, config) = watch_request(self.deps.client.clone(), &self.key);
        let base = if self.may_watch {
            BASE_BYTES_ONCE
        } else {
            BASE_BYTES_REPEATED
        };
        let objects = self.objects.clone();
        let max_bytes = move || MAX_LIST_BYTES.min(base + BYTES_PER_OBJECT * *objects.borrow());
        Collection::cached_metadata::<Item>(api, config.timeout(WATCH_TIMEOUT_SECONDS), max_bytes)
    }

    /// Follows `steps` to the end of their list.
    async fn list(&self, steps: &mut Steps) -> Result<Items, SourceError> {
        let _permit = self.deps.lists.acquire().await;
        let mut items: Vec<Item> = Vec::new();
        let read = async {
            loop {
                match steps.try_next().await? {
                    Some(Step::Listing) => {}
                    Some(Step::Item(object)) => items.push(object.downcast()),
                    _ => return Ok::<_, watcher::Error>(()),
                }
            }
        };
        timeout(LIST_TIMEOUT, read).await??;
        items.sort_unstable_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        Ok(Items(items))
    }

    /// Watches until the slot is needed elsewhere. Returns at once if none is free.
    async fn watch_on_loan(&self, steps: Steps, size: usize) -> Result<(), SourceError> {
        let Ok(Some(loan)) = self.deps.supervisor.send(Borrow).await else {
            return Ok(());
        };
        tokio::select! {
            () = loan.recalled() => Ok(()),
            watched = self.watch(steps, size) => watched,
        }
    }

    /// Reports the changes after a list, up to the first error.
    async fn watch(&self, mut steps: Steps, size: usize) -> Result<(), SourceError> {
        let mut churn = Churn::new(size);
        while let Some(step) = steps.try_next().await? {
            churn.count(&step)?;
            let item = match step {
                Step::Added(object) | Step::Modified(object) => object.downcast(),
                Step::Deleted(object) => Item {
                    stamp: None,
                    ..object.downcast()
                },
                // The loop lists again only after an error.
                Step::Listing | Step::Item(_) | Step::Listed => break,
            };
            self.send(SourceEvent::Changed(item)).await;
        }
        Ok(())
    }
}

/// Compares the updates in a scope with its size.
struct Churn {
    size: usize,
    updates: usize,
    since: Instant,
}

impl Churn {
    fn new(size: usize) -> Self {
        Self {
            size,
            updates: 0,
            since: Instant::now(),
        }
    }

    fn count(&mut self, step: &Step) -> Result<(), SourceError> {
        if self.since.elapsed() >= CHURN_WINDOW {
            *self = Self::new(self.size);
        }
        match step {
            Step::Added(_) => self.size += 1,
            Step::Deleted(_) => {
                self.size = self.size.saturating_sub(1);
                self.updates += 1;
            }
            Step::Modified(_) => self.updates += 1,
            Step::Listing | Step::Item(_) | Step::Listed => {}
        }
        if self.updates > BASE_UPDATES + UPDATES_PER_OBJECT * self.size {
            return Err(SourceError::TooBusy);
        }
        Ok(())
    }
}
