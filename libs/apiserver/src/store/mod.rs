//! Objects, their revisions and the history that watches resume from.
//!
//! As in etcd, one counter assigns every write a revision. Objects stay serialised: lists and
//! watches return the stored bytes. With a [`Driver`], a write is neither visible nor
//! acknowledged before its commit.

#![cfg_attr(
    not(feature = "file-store"),
    allow(dead_code, reason = "only drivers commit and page")
)]

mod cache;
mod change;
mod compressor;
mod driver;
#[cfg_attr(not(feature = "file-store"), path = "no_durable.rs")]
pub(crate) mod durable;
mod event;
mod label_index;
mod open_error;
mod outlined;
mod owners;
mod packer;
mod page_file;
mod partial;
#[cfg(feature = "postgres")]
pub(crate) mod postgres;
mod room;
mod snapshot;
pub(crate) mod specs;
mod stored;
#[cfg(test)]
mod tests;
mod writes;

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_apimachinery::labels::Selector;
use tokio::sync::{Notify, watch};

use crate::encryption::Keyring;
use cache::{Cache, State, Watcher};
use driver::Driver;
use specs::{SharedSpecs, Sharer};

pub(crate) use cache::{Limits, Scope};
pub(crate) use change::{Expect, ObjectId, WriteError};
pub(crate) use event::{Event, EventQueue};
pub use open_error::OpenError;
pub(crate) use partial::{Omitted, Partial};
pub(crate) use room::Purpose;
pub use room::{Demand, Shortage};
pub(crate) use snapshot::Snapshot;
pub(crate) use stored::{ObjectKey, Stored, head};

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
    driver: Option<Box<dyn Driver>>,
    sharer: Sharer,
}

impl Store {
    fn new(cache: Arc<Cache>, driver: Option<Box<dyn Driver>>) -> Self {
        Self {
            cache,
            driver,
            sharer: Sharer::default(),
        }
    }

    /// Creates an in-memory store.
    pub(crate) fn in_memory(limits: Limits) -> Self {
        Self::new(Cache::new(limits, 1), None)
    }

    /// Opens a store backed by a database file. Selectable fields need a [`Self::reindex`].
    pub(crate) fn durable(
        limits: Limits,
        path: &std::path::Path,
        keys: &Keyring,
    ) -> Result<Self, OpenError> {
        let (cache, writer) = durable::start(limits, path, keys)?;
        Ok(Self::new(cache, Some(writer)))
    }

    /// Like [`Self::durable`], on a disk for tests.
    #[cfg(any(test, feature = "simulated-disk"))]
    pub(crate) fn simulated(
        limits: Limits,
        device: &durable::SimulatedDisk,
    ) -> Result<Self, OpenError> {
        let opened = durable::simulated::open(device)?;
        let cache = Cache::new(limits, opened.disk.revision);
        cache.lock().replace(opened.disk.revision, opened.objects);
        let writer =
            durable::simulated::SimulatedDriver::new(opened.disk, device.clone(), cache.clone());
        Ok(Self::new(cache, Some(Box::new(writer))))
    }

    /// Creates a store that follows a database. It is empty until [`Self::catch_up`] succeeds.
    #[cfg(feature = "postgres")]
    pub(crate) fn shared(limits: Limits, database: postgres::Postgres) -> Self {
        let cache = Cache::new(limits, 0);
        cache.lock().packer = packer::Packer::paging_to(database.page_dir.clone(), &database.keys);
        let driver = postgres::spawn(database, cache.clone());
        Self::new(cache, Some(Box::new(driver)))
    }

    /// Waits until every write that another process has acknowledged is visible.
    pub(crate) async fn catch_up(&self) -> Result<(), WriteError> {
        match &self.driver {
            Some(driver) => driver.catch_up().await,
            None => Ok(()),
        }
    }

    /// Returns whether it fails, and cannot learn of what other servers write either.
    pub(crate) async fn is_cut_off(&self) -> bool {
        let is_failing = self.failure().is_some_and(|it| it.borrow().is_some());
        is_failing && self.catch_up().await.is_err()
    }

    /// Watches the error for which writes are being rejected. Returns `None` for an in-memory
    /// store.
    pub(crate) fn failure(&self) -> Option<watch::Receiver<Option<String>>> {
        self.driver.as_ref().map(|driver| driver.failure())
    }

    /// Follows why the page file is failing, if there is one.
    pub(crate) fn page_failure(&self) -> Option<watch::Receiver<Option<String>>> {
        self.cache.lock().packer.failure()
    }

    /// Returns a handle to the page file, with all that waited for it.
    #[cfg(all(test, feature = "file-store"))]
    pub(crate) fn page_file(&self) -> std::fs::File {
        let pages = self.cache.lock().packer.file.clone();
        let file = pages.and_then(|it| it.written().try_clone().ok());
        file.expect("the store has a page file")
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

    /// See [`ApiServer::identity`](crate::ApiServer::identity).
    pub(crate) fn identity(&self) -> Option<String> {
        self.cache.identity()
    }

    /// Returns the objects in scope, ordered by namespace and name, and the current revision.
    pub(crate) fn list(&self, resource: &str, scope: &Scope) -> (Vec<Arc<Stored>>, u64) {
        let state = self.cache.lock();
        (state.select(resource, scope), state.revision)
    }

    /// Like [`Self::list`], but may leave out objects that do not match `labels`.
    pub(crate) fn list_candidates(
        &self,
        resource: &str,
        scope: &Scope,
        labels: &Selector,
    ) -> (Vec<Arc<Stored>>, u64) {
        let state = self.cache.lock();
        let collection = state.collections.get(resource);
        let indexed = collection.and_then(|it| it.select_by_label(scope, labels));
        let objects = indexed.unwrap_or_else(|| state.select(resource, scope));
        (objects, state.revision)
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
        includes: impl Fn(&str, &Stored) -> bool,
    ) -> (Arc<Snapshot>, Vec<(Arc<str>, usize)>) {
        let mut state = self.cache.lock();
        let mut names: Vec<_> = state.collections.keys().cloned().collect();
        names.sort_by_key(|name| (rank(name), name.clone()));
        let (mut objects, mut resources) = (Vec::new(), Vec::new());
        for name in names {
            let mut own = state.select(&name, &Scope::All);
            own.retain(|stored| includes(&name, stored));
            resources.push((name, own.len()));
            objects.append(&mut own);
        }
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

    /// Makes the objects of these resources share their specs, from their next write on.
    pub(crate) fn share_specs(&mut self, resources: Vec<SharedSpecs>) {
        self.sharer.resources = resources;
    }

    /// Returns how the objects of a resource share their specs, if they do.
    pub(crate) fn sharing(&self, resource: &str) -> Option<&SharedSpecs> {
        (self.sharer.resources.iter()).find(|it| it.resource == resource)
    }

    /// Returns the base of this name.
    pub(crate) fn base(&self, name: &str) -> Option<Arc<Stored>> {
        self.cache.lock().base(name).cloned()
    }

    /// See [`ApiServer::shortage`](crate::ApiServer::shortage).
    pub(crate) fn shortage(&self, demand: Demand) -> Option<Shortage> {
        self.cache.lock().shortage(demand)
    }

    /// Replaces an object in memory with one of the same revision and metadata, without an event.
    /// Returns `false` if it has changed meanwhile, or if more than one watch would miss that.
    pub(crate) fn amend(&self, resource: &Arc<str>, object: Stored) -> bool {
        let (resource, key) = (resource.clone(), object.key.clone());
        self.cache.lock().amend(&ObjectId { resource, key }, object)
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
        let queued = Arc::new(Notify::new());
        self.cache.lock().index_owners(queued.clone());
        queued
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

    /// Sets the selectable fields of a resource, and recomputes them for its objects.
    pub(crate) fn reindex(&self, resource: &Arc<str>, selectable: &[Arc<str>]) {
        let mut state = self.cache.lock();
        state.collection_mut(resource).selectable = selectable.to_vec();
        state.reindex(resource);
    }

    /// Sets the label that [`Self::list_candidates`] looks up for a resource.
    pub(crate) fn index_label(&self, resource: &Arc<str>, label: &'static str) {
        let mut state = self.cache.lock();
        state.collection_mut(resource).index_label(label);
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
        if let Some(driver) = &self.driver {
            driver.close().await;
        }
    }
}

fn events_after<'a>(
    state: &'a mut State,
    resource: &Arc<str>,
    scope: &Scope,
    revision: u64,
) -> Result<impl DoubleEndedIterator<Item = &'a Arc<Event>>, TooOld> {
    let is_lost = state.lost.contains(&revision);
    let collection = state.collection_mut(resource);
    if revision < collection.floor || is_lost {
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
