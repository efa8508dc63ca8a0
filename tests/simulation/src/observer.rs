//! Watches everything that happens in the API servers.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use futures::TryStreamExt;
use http::Request;
use kube::Client;
use kube::api::WatchEvent;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::lock::Lock;
use crate::objects::{Fields, Resource};
use crate::plan::Role;

/// One write to a server.
pub(crate) struct Change {
    /// The process in whose cluster it happened.
    pub(crate) place: Role,
    pub(crate) resource: Resource,
    pub(crate) object: Value,
    pub(crate) is_deleted: bool,
    seen: Instant,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.is_deleted { "deleted" } else { "wrote" };
        write!(f, "{:?}: {verb} {}", self.place, self.object)
    }
}

/// The changes that have not been checked yet.
#[derive(Clone, Default)]
pub(crate) struct Changes(Arc<Mutex<Vec<Change>>>);

impl Changes {
    /// Takes the changes before `now`, in the order of each server. Those at `now` may be
    /// incomplete, but the clock does not advance while a watch has something to deliver.
    pub(crate) fn take(&self, now: Instant) -> Vec<Change> {
        let mut changes: Vec<_> = self.0.locked().extract_if(.., |it| it.seen < now).collect();
        changes.sort_by_key(|it| (it.seen, it.object.number("/metadata/resourceVersion")));
        changes
    }
}

/// Follows one resource of a server, across its restarts.
pub(crate) struct Observer {
    place: Role,
    resource: Resource,
    changes: Changes,
    /// The current objects, by UID.
    known: Mutex<BTreeMap<String, Value>>,
}

impl Observer {
    pub(crate) fn new(place: Role, resource: Resource, changes: Changes) -> Arc<Self> {
        Arc::new(Self {
            place,
            resource,
            changes,
            known: Mutex::default(),
        })
    }

    /// Forgets the objects of a store that was replaced. Nobody has deleted them.
    pub(crate) fn reset(&self) {
        self.known.locked().clear();
    }

    pub(crate) async fn run(self: Arc<Self>, client: Client) {
        // Only the watch of widgets ever ends, with their CRD.
        loop {
            self.find_deletions(&client).await;
            let _ = self.watch(&client).await;
            sleep(Duration::from_secs(5)).await;
        }
    }

    /// A commit that a power loss interrupts may reach the disk without reaching a watch.
    async fn find_deletions(&self, client: &Client) {
        let mut gone = self.known.locked().clone();
        if !gone.is_empty()
            && let Ok(request) = Request::get(self.resource.path("")).body(Vec::new())
            && let Ok(list) = client.request::<Value>(request).await
        {
            gone.retain(|uid, _| list.list("/items").iter().all(|it| it.uid() != uid));
        }
        for object in gone.into_values() {
            self.record(object, true);
        }
    }

    async fn watch(&self, client: &Client) -> Result<()> {
        let uri = format!("{}?watch=true&timeoutSeconds=86400", self.resource.path(""));
        let events = client.request_events::<Value>(Request::get(uri).body(Vec::new())?);
        let mut events = std::pin::pin!(events.await?);
        while let Some(event) = events.try_next().await? {
            match event {
                WatchEvent::Added(object) | WatchEvent::Modified(object) => {
                    self.record(object, false);
                }
                WatchEvent::Deleted(object) => self.record(object, true),
                _ => {}
            }
        }
        Ok(())
    }

    fn record(&self, mut object: Value, is_deleted: bool) {
        object["metadata"]["managedFields"].take(); // they would drown the log
        let (mut known, uid) = (self.known.locked(), object.uid().to_owned());
        if is_deleted {
            known.remove(&uid);
        } else if known.insert(uid, object.clone()).as_ref() == Some(&object) {
            return; // a new watch repeats what exists
        }
        self.changes.0.locked().push(Change {
            place: self.place,
            resource: self.resource,
            object,
            is_deleted,
            seen: Instant::now(),
        });
    }
}
