//! The task that follows the metadata of one scope: by a watch while it can borrow a slot, and
//! otherwise by one list per poll round.

use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use http_body_util::BodyExt;
use kube::Client;
use kube::api::{ListParams, WatchEvent, WatchParams};
use kube::client::Body;
use kube::core::Request;
use muster_kubeclient::EventReader;
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use muster_runtime::watching::WATCH_TIMEOUT_SECONDS;
use muster_watchrules::watch_plan::WatchKey;
use serde::Deserialize;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use super::stamp::{Metadata, PartialObject, Stamp};
use crate::api::watch_request;
use crate::coverage::Denial;
use crate::supervisor::{Borrow, WatchSupervisor};

const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// A watch that outlasts its server-side timeout by this much has lost its connection.
const WATCH_GRACE: Duration = Duration::from_secs(5);
/// The least time between two requests of a watch, in case the server ends each at once.
const MIN_WATCH_SPACING: Duration = Duration::from_secs(1);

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

/// What a source learns. Each message carries the ID of the source.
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

#[derive(Debug, Deserialize)]
#[serde(from = "PartialObject")]
pub(super) struct Item {
    pub(super) namespace: String,
    pub(super) name: String,
    pub(super) stamp: Option<Stamp>,
}

impl From<PartialObject> for Item {
    fn from(PartialObject { metadata }: PartialObject) -> Self {
        Self {
            stamp: metadata.stamp(),
            namespace: metadata.namespace,
            name: metadata.name,
        }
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

#[derive(Deserialize)]
struct List {
    metadata: Metadata,
    items: Option<Vec<Item>>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error(transparent)]
    Request(#[from] kube::Error),
    #[error("failed to build the request: {0}")]
    Build(#[from] kube::core::request::Error),
    #[error("the API server responded with status {0}")]
    Status(u16),
    #[error("failed to parse the list: {0}")]
    Parse(#[from] serde_json::Error),
    #[error("the request timed out")]
    TimedOut(#[from] tokio::time::error::Elapsed),
    #[error("the list has more than {0} bytes")]
    TooLarge(usize),
    #[error("the watch has too many events")]
    TooBusy,
}

impl SourceError {
    const fn code(&self) -> Option<u16> {
        match self {
            Self::Request(kube::Error::Api(status)) => Some(status.code),
            Self::Status(code) => Some(*code),
            _ => None,
        }
    }

    /// Returns whether an early retry would end the same way.
    fn is_lasting(&self) -> bool {
        matches!(self, Self::TooLarge(_) | Self::TooBusy | Self::Parse(_))
            || self.code().and_then(Denial::from_code).is_some()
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
    pub(super) events: mpsc::Sender<Box<(u64, SourceEvent)>>,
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
        let (mut watch_from, mut is_poll) = (Instant::now(), false);
        loop {
            // The same jitter as that of polls.
            let round = self.interval.mul_f64(rand::random_range(1.0..1.25));
            let (delay, next_is_poll) = match self.list().await {
                Ok((version, items)) => {
                    let size = items.0.len();
                    self.send(SourceEvent::Listed { items, is_poll }).await;
                    let watched = if self.may_watch && watch_from <= Instant::now() {
                        self.watch_on_loan(version, size).await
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
        let _ = self.deps.events.send(Box::new((self.id, event))).await;
    }

    async fn failed(&self, error: &SourceError, is_poll: bool) {
        // The polls that follow report the error, if it affects them too.
        debug!(scope = %self.key, %error, "failed to follow metadata, polling instead");
        self.send(SourceEvent::Failed { is_poll }).await;
    }

    /// Returns a request builder and the field selector.
    fn requests(&self) -> (Request, Option<String>) {
        let (api, config) = watch_request(self.deps.client.clone(), &self.key);
        (Request::new(api.resource_url()), config.field_selector)
    }

    /// Returns the size beyond which reading the tracked objects is cheaper than a list, in bytes.
    fn list_limit(&self) -> usize {
        let base = if self.may_watch {
            BASE_BYTES_ONCE
        } else {
            BASE_BYTES_REPEATED
        };
        MAX_LIST_BYTES.min(base + BYTES_PER_OBJECT * *self.objects.borrow())
    }

    /// Lists from the API server's cache. Returns the list's version and its items.
    async fn list(&self) -> Result<(String, Items), SourceError> {
        let _permit = self.deps.lists.acquire().await;
        let (requests, field_selector) = self.requests();
        let params = ListParams {
            field_selector,
            ..ListParams::default().match_any()
        };
        let request = requests.list_metadata(&params)?.map(Body::from);
        let read = async {
            let (head, mut body) = self.deps.client.send(request).await?.into_parts();
            if !head.status.is_success() {
                return Err(SourceError::Status(head.status.as_u16()));
            }
            let mut text = Vec::new();
            while let Some(frame) = body.frame().await {
                text.extend_from_slice(&frame?.into_data().unwrap_or_default());
                let limit = self.list_limit();
                if text.len() > limit {
                    return Err(SourceError::TooLarge(limit));
                }
            }
            Ok(text)
        };
        let list: List = serde_json::from_slice(&timeout(LIST_TIMEOUT, read).await??)?;
        let mut items = list.items.unwrap_or_default();
        items.sort_unstable_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        Ok((list.metadata.resource_version, Items(items)))
    }

    /// Watches until the slot is needed elsewhere. Returns at once if none is free.
    async fn watch_on_loan(&self, version: String, size: usize) -> Result<(), SourceError> {
        let Ok(Some(loan)) = self.deps.supervisor.send(Borrow).await else {
            return Ok(());
        };
        tokio::select! {
            () = loan.recalled() => Ok(()),
            error = self.watch(version, size) => Err(error),
        }
    }

    async fn watch(&self, mut version: String, size: usize) -> SourceError {
        let limit = Duration::from_secs(WATCH_TIMEOUT_SECONDS.into()) + WATCH_GRACE;
        let mut churn = Churn::new(size);
        loop {
            let earliest_renewal = sleep(MIN_WATCH_SPACING);
            match timeout(limit, self.watch_once(&mut version, &mut churn)).await {
                Ok(Ok(())) => earliest_renewal.await,
                Ok(Err(error)) => return error,
                Err(elapsed) => return elapsed.into(),
            }
        }
    }

    /// Follows one watch request to its end.
    async fn watch_once(&self, version: &mut String, churn: &mut Churn) -> Result<(), SourceError> {
        let (requests, field_selector) = self.requests();
        let params = WatchParams {
            field_selector,
            timeout: Some(WATCH_TIMEOUT_SECONDS),
            ..WatchParams::default()
        };
        let request = requests.watch_metadata(&params, version)?;
        let mut events = EventReader::open(&self.deps.client, request).await?;
        while let Some(event) = events.next::<PartialObject>().await.transpose()? {
            churn.count(&event)?;
            let (object, exists) = match event {
                WatchEvent::Added(object) | WatchEvent::Modified(object) => (object, true),
                WatchEvent::Deleted(object) => (object, false),
                WatchEvent::Bookmark(bookmark) => {
                    *version = bookmark.metadata.resource_version;
                    continue;
                }
                WatchEvent::Error(status) => return Err(kube::Error::Api(status).into()),
            };
            version.clone_from(&object.metadata.resource_version);
            let mut item = Item::from(object);
            item.stamp = item.stamp.filter(|_| exists);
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

    fn count<T>(&mut self, event: &WatchEvent<T>) -> Result<(), SourceError> {
        if self.since.elapsed() >= CHURN_WINDOW {
            *self = Self::new(self.size);
        }
        match event {
            WatchEvent::Added(_) => self.size += 1,
            WatchEvent::Deleted(_) => {
                self.size = self.size.saturating_sub(1);
                self.updates += 1;
            }
            WatchEvent::Modified(_) => self.updates += 1,
            WatchEvent::Bookmark(_) | WatchEvent::Error(_) => {}
        }
        if self.updates > BASE_UPDATES + UPDATES_PER_OBJECT * self.size {
            return Err(SourceError::TooBusy);
        }
        Ok(())
    }
}
