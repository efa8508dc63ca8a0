//! Objects, their revisions and the history that watches resume from.
//!
//! As in etcd, one counter assigns every write a revision. Objects stay serialised: lists and
//! watches return the stored bytes, and only the fields that selectors need are kept parsed.
//!
//! With durable storage, a write is published and acknowledged after its commit. If the commit
//! fails, the write is rolled back.

mod cache;
mod change;
pub(crate) mod durable;
mod stored;

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Semaphore, mpsc, oneshot, watch};

use cache::{MAX_EVENT_BYTES, Publisher, State, Watcher};
use change::{Change, Record};
use durable::DurableHandle;

pub(crate) use cache::{Limits, QueuedEvent, Scope};
pub(crate) use change::WriteError;
pub(crate) use stored::{Event, EventKind, ObjectKey, Stored, watch_line};

/// The precondition of a write.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Expect {
    /// No object of that name.
    Absent,
    /// The object at exactly this revision.
    Revision(u64),
}

/// A newly started watch.
pub(crate) struct Subscription {
    /// Events between the requested revision and now, oldest first.
    pub(crate) backlog: Vec<Arc<Event>>,
    /// Live events. The channel closes if the watcher is too slow or its resource is removed.
    pub(crate) events: mpsc::Receiver<QueuedEvent>,
    /// The store's revision when the watch started.
    pub(crate) revision: u64,
}

/// The requested revision is older than the history.
#[derive(Debug)]
pub(crate) struct TooOld {
    pub(crate) oldest: u64,
}

/// The revisioned state of one server.
pub(crate) struct Store {
    state: Arc<Mutex<State>>,
    limits: Limits,
    durable: Option<DurableHandle>,
}

impl Store {
    /// Creates an in-memory store.
    pub(crate) fn in_memory(limits: Limits) -> Self {
        let state = State {
            revision: 1,
            published: 1,
            base: 1,
            collections: HashMap::new(),
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            limits,
            durable: None,
        }
    }

    /// Opens a store backed by a database file. `selectable` returns a resource's selectable
    /// fields.
    pub(crate) fn durable(
        limits: Limits,
        path: &std::path::Path,
        selectable: impl Fn(&str) -> Vec<Arc<str>>,
    ) -> Result<Self, durable::OpenError> {
        let opened = durable::open(path)?;
        let mut state = State {
            revision: opened.revision,
            published: opened.revision,
            base: opened.revision,
            collections: HashMap::new(),
        };
        for (resource, mut stored) in opened.objects {
            stored.index(&selectable(&resource));
            let objects = &mut state.collection_mut(&resource).objects;
            objects.insert(stored.key.clone(), Arc::new(stored));
        }
        let state = Arc::new(Mutex::new(state));
        let publisher = Publisher {
            state: state.clone(),
            limits,
        };
        let durable = durable::spawn_writer(opened.database, path.to_owned(), publisher, |path| {
            redb::Database::open(path)
        });
        Ok(Self {
            state,
            limits,
            durable: Some(durable),
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Watches the error for which writes are being rejected. Returns `None` for an in-memory
    /// store.
    pub(crate) fn failure(&self) -> Option<watch::Receiver<Option<String>>> {
        self.durable.as_ref().map(|durable| durable.failure.clone())
    }

    /// The revision of the last write.
    pub(crate) fn revision(&self) -> u64 {
        self.lock().revision
    }

    /// Returns the last revision published to watches.
    pub(crate) fn published(&self) -> u64 {
        self.lock().published
    }

    pub(crate) fn get(&self, resource: &str, key: &ObjectKey) -> Option<Arc<Stored>> {
        self.lock()
            .collections
            .get(resource)?
            .objects
            .get(key)
            .cloned()
    }

    /// Returns each resource's change counter. Equal counters mean unchanged objects.
    pub(crate) fn changes<const N: usize>(&self, resources: [&str; N]) -> [u64; N] {
        let state = self.lock();
        resources.map(|resource| state.collections.get(resource).map_or(0, |c| c.changes))
    }

    /// Returns the objects in scope, ordered by namespace and name, and the current revision.
    pub(crate) fn list(&self, resource: &str, scope: &Scope) -> (Vec<Arc<Stored>>, u64) {
        let state = self.lock();
        (state.select(resource, scope), state.revision)
    }

    /// Returns the objects in scope at an earlier revision, if the history covers it.
    pub(crate) fn list_at(
        &self,
        resource: &str,
        scope: &Scope,
        revision: u64,
    ) -> Result<Vec<Arc<Stored>>, TooOld> {
        let state = self.lock();
        let Some(collection) = state.collections.get(resource) else {
            return Ok(Vec::new());
        };
        if revision < collection.floor {
            return Err(TooOld {
                oldest: collection.floor,
            });
        }
        let mut objects: BTreeMap<ObjectKey, Arc<Stored>> = collection
            .objects
            .iter()
            .map(|(k, v)| (k.clone(), v.clone()))
            .collect();
        for event in collection
            .history
            .iter()
            .rev()
            .take_while(|e| e.revision() > revision)
        {
            match &event.previous {
                Some(previous) => objects.insert(previous.key.clone(), previous.clone()),
                None => objects.remove(&event.object.key),
            };
        }
        Ok(objects
            .into_values()
            .filter(|o| scope.contains(&o.key))
            .collect())
    }

    /// Starts a watch for events after `after`, or with the present state as its backlog.
    pub(crate) fn watch(
        &self,
        resource: &Arc<str>,
        scope: Scope,
        after: Option<u64>,
    ) -> Result<Subscription, TooOld> {
        let mut state = self.lock();
        let revision = state.revision;
        let initial = match after {
            Some(_) => Vec::new(),
            None => state.select(resource, &scope),
        };
        let collection = state.collection_mut(resource);
        let (backlog, after) = match after {
            Some(after) if after < collection.floor => {
                return Err(TooOld {
                    oldest: collection.floor,
                });
            }
            Some(after) => {
                let newer = collection
                    .history
                    .partition_point(|e| e.revision() <= after);
                let events: Vec<_> = collection
                    .history
                    .range(newer..)
                    .filter(|e| scope.contains(&e.object.key))
                    .cloned()
                    .collect();
                let seen = collection.history.back().map_or(0, |e| e.revision());
                (events, after.max(seen))
            }
            None => {
                let events = initial
                    .into_iter()
                    .map(|o| Arc::new(Event::new(EventKind::Added, o, None)));
                (events.collect(), revision)
            }
        };
        let (sender, events) = mpsc::channel(self.limits.watcher_queue_events);
        let watchers = collection.watchers.entry(scope).or_default();
        watchers.retain(|w| !w.events.is_closed());
        watchers.push(Watcher {
            after,
            events: sender,
            budget: Arc::new(Semaphore::new(MAX_EVENT_BYTES)),
        });
        Ok(Subscription {
            backlog,
            events,
            revision,
        })
    }

    /// Stores an object. `build` receives the new revision and returns the object.
    pub(crate) async fn put(
        &self,
        resource: &Arc<str>,
        key: &ObjectKey,
        expect: Expect,
        build: impl FnOnce(u64) -> Stored,
    ) -> Result<Arc<Stored>, WriteError> {
        self.write(resource, key, expect, build, false).await
    }

    /// Removes an object. `build` returns its final state for the deletion event.
    pub(crate) async fn remove(
        &self,
        resource: &Arc<str>,
        key: &ObjectKey,
        revision: u64,
        build: impl FnOnce(u64) -> Stored,
    ) -> Result<Arc<Stored>, WriteError> {
        self.write(resource, key, Expect::Revision(revision), build, true)
            .await
    }

    async fn write(
        &self,
        resource: &Arc<str>,
        key: &ObjectKey,
        expect: Expect,
        build: impl FnOnce(u64) -> Stored,
        remove: bool,
    ) -> Result<Arc<Stored>, WriteError> {
        let (stored, committed) = {
            let mut state = self.lock();
            let current = state
                .collections
                .get(&**resource)
                .and_then(|c| c.objects.get(key))
                .cloned();
            match (expect, &current) {
                (Expect::Absent, Some(_)) => return Err(WriteError::Exists),
                (Expect::Revision(_), None) => return Err(WriteError::Missing),
                (Expect::Revision(wanted), Some(found)) if found.revision != wanted => {
                    return Err(WriteError::Modified);
                }
                _ => {}
            }
            let revision = state.revision + 1;
            let stored = Arc::new(build(revision));
            let change = Change {
                resource: resource.clone(),
                previous: current,
                object: stored.clone(),
                removed: remove,
            };
            let committed = match &self.durable {
                Some(durable) => Some(durable.submit(Record::new(change.clone()))?),
                None => None,
            };
            state.revision = revision;
            state.apply(&change);
            if committed.is_none() {
                state.publish(change, self.limits);
            }
            (stored, committed)
        };
        if let Some(committed) = committed {
            wait_for_commit(committed).await?;
        }
        Ok(stored)
    }

    /// Recomputes the selectable fields of a resource's objects after its type has changed.
    pub(crate) fn reindex(&self, resource: &str, selectable: &[Arc<str>]) {
        let mut state = self.lock();
        let Some(collection) = state.collections.get_mut(resource) else {
            return;
        };
        for object in collection.objects.values_mut() {
            let mut stored = Stored::from_bytes(object.bytes().clone(), &[])
                .expect("stored bytes were read before");
            stored.index(selectable);
            *object = Arc::new(stored);
        }
    }

    /// Closes a resource's watches and drops its history. Its objects must already be deleted.
    pub(crate) fn close_resource(&self, resource: &str) {
        let mut state = self.lock();
        let revision = state.revision;
        if let Some(collection) = state.collections.get_mut(resource) {
            collection.watchers.clear();
            collection.history.clear();
            collection.history_bytes = 0;
            collection.floor = revision;
        }
    }

    /// Closes every watch and waits until all accepted writes are on disk.
    pub(crate) async fn close(&self) {
        for collection in self.lock().collections.values_mut() {
            collection.watchers.clear();
        }
        if let Some(durable) = &self.durable {
            durable.close().await;
        }
    }
}

async fn wait_for_commit(
    committed: oneshot::Receiver<Result<(), WriteError>>,
) -> Result<(), WriteError> {
    committed
        .await
        .unwrap_or_else(|_| Err(WriteError::Failed("the writer has stopped".to_owned())))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn history_and_watcher_queues_are_bounded_in_bytes() {
        let store = Store::in_memory(Limits {
            history_events: 4096,
            watcher_queue_events: 4096,
        });
        let maps: Arc<str> = Arc::from("configmaps");
        let large = Arc::new(Stored::new(json!({"data": "x".repeat(1 << 20)}), &[]));
        let publish = |revision: u64| {
            let object = json!({"metadata": {"resourceVersion": revision.to_string()}});
            let change = Change {
                resource: maps.clone(),
                previous: Some(large.clone()),
                object: Arc::new(Stored::new(object, &[])),
                removed: false,
            };
            store.lock().publish(change, store.limits);
        };
        let watch_from = |revision| store.watch(&maps, Scope::All, Some(revision));
        let stalled = watch_from(1).unwrap();
        let mut reading = watch_from(1).unwrap();
        for revision in 2..=100 {
            publish(revision);
            assert_eq!(reading.events.try_recv().unwrap().0.revision(), revision);
        }
        // Each event is just over 1 MiB, so 63 of them fit.
        assert!(stalled.events.is_closed());
        assert_eq!(stalled.events.len(), 63);
        assert_eq!(watch_from(37).unwrap().backlog.len(), 63);
        assert!(watch_from(36).is_err());

        // Clearing the history frees its budget.
        store.close_resource(&maps);
        publish(101);
        assert_eq!(watch_from(100).unwrap().backlog.len(), 1);
    }
}
