//! Objects, their revisions and the history that watches resume from.
//!
//! As in etcd, one counter assigns every write a revision. Objects stay serialised: lists and
//! watches return the stored bytes. With durable storage, a write is neither visible nor
//! acknowledged before its commit.

mod cache;
mod change;
pub(crate) mod durable;
mod event;
mod owners;
mod packer;
mod partial;
mod snapshot;
mod stored;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::{Notify, watch};

use cache::{Cache, State, Watcher};
use change::Change;
use durable::DurableHandle;
use owners::Owners;

pub(crate) use cache::{Limits, Scope};
pub(crate) use change::{ObjectId, WriteError};
pub(crate) use event::{Event, EventQueue};
pub(crate) use partial::{Omitted, Partial};
pub(crate) use snapshot::Snapshot;
pub(crate) use stored::{ObjectKey, Stored, head};

/// The size of the writes that may wait for the disk.
const MAX_PENDING_BYTES: usize = 32 << 20;

/// The precondition of a write.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Expect {
    /// No object of that name.
    Absent,
    /// Like `Absent`, and the namespace exists and is not being deleted.
    AbsentInActiveNamespace,
    /// The object at exactly this revision.
    Revision(u64),
}

/// A registered watch. Dropping it unregisters the watch.
pub(crate) struct Subscription {
    /// The objects to send before the events.
    pub(crate) initial: Option<Arc<Snapshot>>,
    pub(crate) events: Arc<EventQueue>,
    cache: Arc<Cache>,
    resource: Arc<str>,
    scope: Scope,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = self.cache.lock();
        let by_scope = &mut state.collection_mut(&self.resource).watchers;
        if let Some(watchers) = by_scope.get_mut(&self.scope) {
            watchers.retain(|watcher| !Arc::ptr_eq(&watcher.queue, &self.events));
            if watchers.is_empty() {
                by_scope.remove(&self.scope);
            }
        }
    }
}

/// The requested revision is older than the history.
#[derive(Debug)]
pub(crate) struct TooOld {
    pub(crate) oldest: u64,
}

/// The revisioned state of one server.
pub(crate) struct Store {
    cache: Arc<Cache>,
    durable: Option<DurableHandle>,
}

impl Store {
    /// Creates an in-memory store.
    pub(crate) fn in_memory(limits: Limits) -> Self {
        Self {
            cache: Cache::new(limits, 1),
            durable: None,
        }
    }

    /// Opens a store backed by a database file. Selectable fields need a [`Self::reindex`].
    pub(crate) fn durable(
        limits: Limits,
        path: &std::path::Path,
    ) -> Result<Self, durable::OpenError> {
        let opened = durable::open(path)?;
        let cache = Cache::new(limits, opened.disk.revision);
        for (resource, objects) in opened.objects {
            let mut state = cache.lock();
            state.object_bytes += objects.values().map(|object| object.size()).sum::<usize>();
            state.collection_mut(&resource).objects = objects;
        }
        let durable =
            durable::spawn_writer(opened.disk, path.to_owned(), cache.clone(), durable::reopen);
        Ok(Self {
            cache,
            durable: Some(durable),
        })
    }

    /// Watches the error for which writes are being rejected. Returns `None` for an in-memory
    /// store.
    pub(crate) fn failure(&self) -> Option<watch::Receiver<Option<String>>> {
        self.durable.as_ref().map(|durable| durable.failure.clone())
    }

    /// The revision of the last committed write.
    pub(crate) fn revision(&self) -> u64 {
        self.cache.lock().revision
    }

    /// Returns the bytes that the objects and the history take.
    pub(crate) fn memory(&self) -> (usize, usize) {
        let state = self.cache.lock();
        (state.object_bytes, state.history_budget.used())
    }

    pub(crate) fn get(&self, resource: &str, key: &ObjectKey) -> Option<Arc<Stored>> {
        self.cache.lock().get(resource, key).cloned()
    }

    /// Returns each resource's change counter. Equal counters mean unchanged objects.
    pub(crate) fn changes<const N: usize>(&self, resources: [&str; N]) -> [u64; N] {
        let state = self.cache.lock();
        resources.map(|resource| state.collections.get(resource).map_or(0, |c| c.changes))
    }

    /// Returns the objects in scope, ordered by namespace and name, and the current revision.
    pub(crate) fn list(&self, resource: &str, scope: &Scope) -> (Vec<Arc<Stored>>, u64) {
        let state = self.cache.lock();
        (state.select(resource, scope), state.revision)
    }

    /// Returns a resource's events after a revision, and the current revision.
    pub(crate) fn events_since(
        &self,
        resource: &str,
        revision: u64,
    ) -> Result<(Vec<Arc<Event>>, u64), TooOld> {
        let (resource, mut state) = (resource.into(), self.cache.lock());
        let events = events_after(&mut state, &resource, &Scope::All, revision)?;
        Ok((events.cloned().collect(), state.revision))
    }

    /// Returns the objects in scope at an earlier revision, if the history covers it.
    pub(crate) fn list_at(
        &self,
        resource: &Arc<str>,
        scope: &Scope,
        revision: u64,
    ) -> Result<Vec<Arc<Stored>>, TooOld> {
        let mut state = self.cache.lock();
        let current = state.select(resource, scope).into_iter();
        let mut objects: BTreeMap<_, _> = current.map(|o| (o.key.clone(), o)).collect();
        for event in events_after(&mut state, resource, scope, revision)?.rev() {
            match &event.previous {
                Some(previous) => objects.insert(previous.key.clone(), previous.clone()),
                None => objects.remove(&event.object.key),
            };
        }
        Ok(objects.into_values().collect())
    }

    /// Holds listed objects for a client, within the history's budget.
    pub(crate) fn snapshot(&self, revision: u64, objects: Vec<Arc<Stored>>) -> Arc<Snapshot> {
        self.cache.lock().snapshot(revision, objects)
    }

    /// Holds all objects, ordered by the `rank` of their resource. Also returns each resource's
    /// count.
    pub(crate) fn snapshot_all(
        &self,
        rank: impl Fn(&str) -> u8,
    ) -> (Arc<Snapshot>, Vec<(Arc<str>, usize)>) {
        let mut state = self.cache.lock();
        let mut resources: Vec<_> = state
            .collections
            .iter()
            .map(|(name, c)| (name.clone(), c.objects.len()))
            .collect();
        resources.sort_by_key(|(name, _)| (rank(name), name.clone()));
        let objects = resources
            .iter()
            .flat_map(|(name, _)| state.select(name, &Scope::All))
            .collect();
        let revision = state.revision;
        (state.snapshot(revision, objects), resources)
    }

    /// Starts a watch for the events after a revision, or else with the current objects. It is
    /// closed as too slow once `capacity` new events are waiting.
    pub(crate) fn watch(
        &self,
        resource: &Arc<str>,
        scope: Scope,
        after: Option<u64>,
        capacity: usize,
    ) -> Result<Subscription, TooOld> {
        let mut state = self.cache.lock();
        let revision = state.revision;
        let initial = after.is_none().then(|| {
            let objects = state.select(resource, &scope);
            state.snapshot(revision, objects)
        });
        let mut watcher = Watcher {
            after: after.unwrap_or(revision),
            capacity,
            queue: Arc::default(),
        };
        for event in events_after(&mut state, resource, &scope, watcher.after)? {
            watcher.capacity += 1;
            watcher.queue.push(event, watcher.capacity);
        }
        let events = watcher.queue.clone();
        state
            .collection_mut(resource)
            .watchers
            .entry(scope.clone())
            .or_default()
            .push(watcher);
        Ok(Subscription {
            initial,
            events,
            cache: self.cache.clone(),
            resource: resource.clone(),
            scope,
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
        removed: bool,
    ) -> Result<Arc<Stored>, WriteError> {
        let id = ObjectId {
            resource: resource.clone(),
            key: key.clone(),
        };
        let (object, commit) = loop {
            let settled = self.cache.settled.notified();
            {
                let mut state = self.cache.lock();
                // The outcome of an earlier write to this object decides the precondition.
                if !state.pending.contains_key(&id) && state.pending_bytes < MAX_PENDING_BYTES {
                    let previous = check_precondition(&state, &id, expect)?;
                    let object = Arc::new(build(state.assigned + 1));
                    let change = Change {
                        resource: resource.clone(),
                        previous,
                        object: object.clone(),
                        removed,
                    };
                    let growth = check_capacity(&state, &change)?;
                    state.assigned += 1;
                    let Some(durable) = &self.durable else {
                        state.publish(change);
                        return Ok(object);
                    };
                    let commit = durable.submit(change)?;
                    state.pending.insert(id, growth);
                    state.pending_growth += growth;
                    state.pending_bytes += object.size();
                    break (object, commit);
                }
            }
            settled.await;
        };
        let stopped = |_| WriteError::Failed("the writer has stopped".to_owned());
        commit.await.map_err(stopped)?.map(|()| object)
    }

    /// Returns whether a write in this namespace is waiting for its commit.
    pub(crate) fn has_pending(&self, namespace: &str) -> bool {
        self.cache
            .lock()
            .pending
            .keys()
            .any(|id| *id.key.namespace == *namespace)
    }

    /// Starts indexing owners. The result is notified when [`Self::next_to_collect`] has work.
    pub(crate) fn index_owners(&self) -> Arc<Notify> {
        let (mut state, mut owners) = (self.cache.lock(), Owners::default());
        for (resource, collection) in &state.collections {
            for object in collection
                .objects
                .values()
                .filter(|o| o.deleting || !o.owners_json().is_empty())
                .cloned()
            {
                owners.record(
                    &Change {
                        resource: resource.clone(),
                        previous: None,
                        object,
                        removed: false,
                    },
                    false,
                );
            }
        }
        state.owners.insert(owners).queued.clone()
    }

    /// Returns the next object to check, and the UIDs of its owners that are known to be removed.
    pub(crate) fn next_to_collect(&self) -> Option<(ObjectId, Vec<String>)> {
        self.cache.lock().owners.as_mut()?.queue.pop()
    }

    /// Queues an object for [`Self::next_to_collect`].
    pub(crate) fn collect_later(&self, id: ObjectId, removed_owners: Vec<String>) {
        if let Some(owners) = &mut self.cache.lock().owners {
            owners.enqueue(id, removed_owners);
        }
    }

    /// Returns the objects that name `uid` as an owner.
    pub(crate) fn dependents(&self, uid: &str) -> Vec<(ObjectId, Arc<Stored>)> {
        let state = self.cache.lock();
        let ids = state
            .owners
            .as_ref()
            .and_then(|owners| owners.dependents.get(uid));
        ids.into_iter()
            .flatten()
            .filter_map(|id| Some((id.clone(), state.get(&id.resource, &id.key)?.clone())))
            .collect()
    }

    /// Recomputes the selectable fields of a resource's objects.
    pub(crate) fn reindex(&self, resource: &str, selectable: &[Arc<str>]) {
        let state = &mut *self.cache.lock();
        let collection = state
            .collections
            .get_mut(resource)
            .filter(|_| !selectable.is_empty());
        for object in collection.into_iter().flat_map(|c| c.objects.values_mut()) {
            let indexed = Stored::new(object.value(), selectable);
            state.object_bytes = state.object_bytes + indexed.size() - object.size();
            object.supersede(&state.history_budget);
            *object = Arc::new(indexed);
        }
    }

    /// Closes a resource's watches and drops its history. Its objects must already be deleted.
    pub(crate) fn close_resource(&self, resource: &str) {
        let state = &mut *self.cache.lock();
        if let Some(collection) = state.collections.get_mut(resource) {
            collection.queues().for_each(EventQueue::close);
            collection.history.clear();
            collection.floor = state.revision;
        }
    }

    /// Closes every watch and waits until all accepted writes are on disk.
    pub(crate) async fn close(&self) {
        for collection in self.cache.lock().collections.values() {
            collection.queues().for_each(EventQueue::revoke);
        }
        if let Some(durable) = &self.durable {
            durable.close().await;
        }
    }
}

fn events_after<'a>(
    state: &'a mut State,
    resource: &Arc<str>,
    scope: &Scope,
    revision: u64,
) -> Result<impl DoubleEndedIterator<Item = &'a Arc<Event>>, TooOld> {
    let collection = state.collection_mut(resource);
    if revision < collection.floor {
        return Err(TooOld {
            oldest: collection.floor,
        });
    }
    let newer = collection
        .history
        .partition_point(|e| e.revision() <= revision);
    Ok(collection
        .history
        .range(newer..)
        .filter(|e| scope.contains(&e.object.key)))
}

/// Returns the object that the write replaces.
fn check_precondition(
    state: &State,
    id: &ObjectId,
    expect: Expect,
) -> Result<Option<Arc<Stored>>, WriteError> {
    match (expect, state.get(&id.resource, &id.key)) {
        (Expect::Revision(wanted), Some(found)) if found.revision == wanted => {
            Ok(Some(found.clone()))
        }
        (Expect::Revision(_), Some(_)) => Err(WriteError::Modified),
        (Expect::Revision(_), None) => Err(WriteError::Missing),
        (_, Some(_)) => Err(WriteError::Exists),
        (Expect::AbsentInActiveNamespace, None)
            if state.namespace_of(&id.key).is_none_or(|n| n.deleting) =>
        {
            Err(WriteError::NamespaceTerminating)
        }
        (_, None) => Ok(None),
    }
}

/// Rejects growth beyond the limit. Creates stop short of it, so that statuses can still be
/// written. Deleting always works, because it is the way out. Returns the growth in bytes.
fn check_capacity(state: &State, change: &Change) -> Result<usize, WriteError> {
    let (limit, new) = (state.limits.object_bytes, &change.object);
    let (usable, growth) = match &change.previous {
        Some(old) if change.removed || new.deleting && !old.deleting => return Ok(0),
        Some(old) => (limit, new.size().saturating_sub(old.size())),
        None => (limit - limit / 16, new.size()),
    };
    if growth > 0 && state.object_bytes + state.pending_growth + growth > usable {
        return Err(WriteError::Full(limit));
    }
    Ok(growth)
}
