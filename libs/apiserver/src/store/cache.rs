//! The in-memory state: committed objects, event history and watchers.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use muster_apimachinery::labels::Selector;
use tokio::sync::Notify;

use super::change::{Change, Expect, ObjectId, Record, Write, WriteError};
use super::event::{Event, EventQueue};
use super::label_index::LabelIndex;
use super::owners::Owners;
use super::packer::Packer;
use super::snapshot::Snapshot;
use super::specs::{SPECS, Users, base_key};
use super::stored::{ObjectKey, Stored};
use crate::model::budget::Budget;
use crate::resources::builtin::NAMESPACES;

/// A lookup by key holds the lock much longer than a step of a scan. So the label index is used
/// only for values that at most one in this many objects has.
const MIN_SELECTIVITY: usize = 16;

/// Sizes that bound the store's memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Past events kept per resource for watches that resume.
    pub(crate) history_events: usize,
    /// The memory of the current objects.
    pub(crate) object_bytes: usize,
    /// The memory of everything that histories, watches and snapshots hold beyond that.
    pub(crate) history_bytes: usize,
}

/// The subset of a resource's objects to read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Scope {
    All,
    Namespace(Arc<str>),
    Object(ObjectKey),
}

impl Scope {
    /// Returns the scopes that contain an object.
    fn around(key: &ObjectKey) -> [Self; 3] {
        let namespace = Self::Namespace(key.namespace.clone());
        [Self::All, namespace, Self::Object(key.clone())]
    }

    pub(crate) fn contains(&self, key: &ObjectKey) -> bool {
        match self {
            Self::All => true,
            Self::Namespace(namespace) => key.namespace == *namespace,
            Self::Object(only) => key == only,
        }
    }
}

pub(super) struct Watcher {
    /// Events up to this revision are skipped.
    pub(super) after: u64,
    pub(super) capacity: usize,
    pub(super) queue: Arc<EventQueue>,
}

#[derive(Default)]
pub(super) struct Collection {
    pub(super) objects: BTreeMap<ObjectKey, Arc<Stored>>,
    pub(super) history: VecDeque<Arc<Event>>,
    /// Events up to this revision are no longer in the history.
    pub(super) floor: u64,
    /// Counts changes to `objects`.
    pub(super) changes: u64,
    pub(super) watchers: HashMap<Scope, Vec<Watcher>>,
    /// The fields that `objects` are indexed by.
    pub(super) selectable: Vec<Arc<str>>,
    by_label: Option<LabelIndex>,
}

impl Collection {
    pub(super) fn queues(&self) -> impl Iterator<Item = &EventQueue> {
        self.watchers
            .values()
            .flatten()
            .map(|watcher| &*watcher.queue)
    }

    pub(super) fn index_label(&mut self, label: &'static str) {
        self.by_label = Some(LabelIndex::new(label, self.objects.values()));
    }

    /// Returns the objects in scope that may match `labels`, or `None` if the index does not help.
    pub(super) fn select_by_label(
        &self,
        scope: &Scope,
        labels: &Selector,
    ) -> Option<Vec<Arc<Stored>>> {
        let index = self.by_label.as_ref()?;
        let namespace = match scope {
            Scope::All => "",
            Scope::Namespace(namespace) => namespace,
            Scope::Object(_) => return None,
        };
        let limit = self.objects.len() / MIN_SELECTIVITY;
        let keys: Vec<_> = index
            .keys(labels.exact(index.label)?, namespace)
            .take_while(|key| scope.contains(key))
            .take(limit + 1)
            .collect();
        let objects = keys.iter().filter_map(|key| self.objects.get(key));
        (keys.len() <= limit).then(|| objects.cloned().collect())
    }

    fn forget_oldest(&mut self) {
        if let Some(event) = self.history.pop_front() {
            self.floor = event.revision();
        }
    }
}

/// The objects of each resource.
pub(super) type Objects = HashMap<Arc<str>, BTreeMap<ObjectKey, Arc<Stored>>>;

/// The bytes that a write holds until its commit.
pub(super) struct Pending {
    pub(super) size: usize,
    /// What it adds to the stored objects.
    pub(super) growth: usize,
    /// The base that it needs, or that it removes.
    pub(super) base: Option<Arc<Stored>>,
}

pub(super) struct State {
    pub(super) limits: Limits,
    /// The revision of the last commit. Readers see nothing newer.
    pub(super) revision: u64,
    /// The last revision that was given to a write.
    pub(super) assigned: u64,
    /// The revision at which the objects were loaded. There is no history before it.
    base: u64,
    /// The revisions between `base` and the next commit. A client can only have one of these from
    /// a write that the database has lost since.
    pub(super) lost: Range<u64>,
    pub(super) collections: HashMap<Arc<str>, Collection>,
    /// Objects whose write is waiting for its commit.
    pub(super) pending: HashMap<ObjectId, Pending>,
    pub(super) pending_bytes: usize,
    /// What the pending writes will add to `object_bytes`.
    pub(super) pending_growth: usize,
    pub(super) object_bytes: usize,
    pub(super) history_budget: Arc<Budget>,
    snapshots: Vec<Weak<Snapshot>>,
    pub(super) packer: Packer,
    pub(super) spec_users: Users,
    /// Present while garbage is collected.
    pub(super) owners: Option<Owners>,
}

impl State {
    pub(super) fn collection_mut(&mut self, resource: &Arc<str>) -> &mut Collection {
        let floor = self.base;
        self.collections
            .entry(resource.clone())
            .or_insert_with(|| Collection {
                floor,
                ..Collection::default()
            })
    }

    pub(super) fn get(&self, resource: &str, key: &ObjectKey) -> Option<&Arc<Stored>> {
        self.collections.get(resource)?.objects.get(key)
    }

    /// Returns the stored base of this name.
    pub(super) fn base(&self, name: &str) -> Option<&Arc<Stored>> {
        self.get(SPECS, &base_key(name))
    }

    /// Returns the namespace that an object is in.
    pub(super) fn namespace_of(&self, key: &ObjectKey) -> Option<&Arc<Stored>> {
        self.get(
            NAMESPACES,
            &ObjectKey {
                namespace: Arc::default(),
                name: key.namespace.clone(),
            },
        )
    }

    pub(super) fn select(&self, resource: &str, scope: &Scope) -> Vec<Arc<Stored>> {
        let Some(collection) = self.collections.get(resource) else {
            return Vec::new();
        };
        match scope {
            Scope::All => collection.objects.values().cloned().collect(),
            Scope::Object(key) => collection.objects.get(key).cloned().into_iter().collect(),
            Scope::Namespace(namespace) => collection
                .objects
                .range(ObjectKey::new(namespace, "")..)
                .take_while(|(key, _)| key.namespace == *namespace)
                .map(|(_, object)| object.clone())
                .collect(),
        }
    }

    pub(super) fn snapshot(&mut self, revision: u64, objects: Vec<Arc<Stored>>) -> Arc<Snapshot> {
        let snapshot = Arc::new(Snapshot::new(revision, objects, &self.history_budget));
        self.shed();
        self.snapshots
            .retain(|snapshot| snapshot.strong_count() > 0);
        self.snapshots.push(Arc::downgrade(&snapshot));
        snapshot
    }

    /// Checks the precondition of a write.
    pub(super) fn check(&self, id: &ObjectId, expect: Expect) -> Result<(), WriteError> {
        match (expect, self.get(&id.resource, &id.key)) {
            (Expect::Revision(wanted), Some(found)) if found.revision == wanted => Ok(()),
            (Expect::Revision(_), Some(_)) => Err(WriteError::Modified),
            (Expect::Revision(_), None) => Err(WriteError::Missing),
            (_, Some(_)) => Err(WriteError::Exists),
            (Expect::AbsentInActiveNamespace, None)
                if self.namespace_of(&id.key).is_none_or(|n| n.deleting) =>
            {
                Err(WriteError::NamespaceTerminating)
            }
            (_, None) => Ok(()),
        }
    }

    /// Lets the next write to an object go ahead. Notify [`Cache::settled`] afterwards.
    pub(super) fn settle(&mut self, id: &ObjectId) {
        if let Some(Pending { size, growth, .. }) = self.pending.remove(id) {
            self.pending_bytes -= size;
            self.pending_growth -= growth;
        }
    }

    /// Returns the change that a write makes at a revision.
    pub(super) fn change(&self, mut write: Write, revision: u64) -> Change {
        // The selectable fields of an outlined object may be in its base.
        if let Some(name) = write.draft.base_name()
            && let Some(collection) = self.collections.get(&write.id.resource)
            && !collection.selectable.is_empty()
            && let Some(base) = write.draft.base().or_else(|| self.base(name))
        {
            write.draft.link(base);
            write.draft = write.draft.with_selectable(&collection.selectable);
        }
        Change {
            previous: self.get(&write.id.resource, &write.id.key).cloned(),
            resource: write.id.resource,
            object: Arc::new(write.draft.at_revision(revision)),
            removed: write.removed,
        }
    }

    /// Like [`Self::change`], at the next revision of a store that no other process writes to.
    pub(super) fn assign(&mut self, write: Write) -> Change {
        self.assigned += 1;
        self.change(write, self.assigned)
    }

    /// Keeps the sums up to date when a current object comes, changes or goes.
    fn count(&mut self, resource: &str, old: Option<&Stored>, new: Option<&Stored>) {
        let [before, after] = [old, new].map(|it| it.map_or(0, |it| self.weight(it)));
        self.object_bytes = self.object_bytes + after - before;
        self.spec_users.record(resource, old, new);
    }

    /// Replaces all objects, which must be linked. Watches end, and their clients have to list again.
    pub(super) fn replace(&mut self, revision: u64, objects: Objects) {
        (self.revision, self.assigned, self.base) = (revision, revision, revision);
        for collection in self.collections.values_mut() {
            collection.queues().for_each(EventQueue::revoke);
            collection.history.clear();
            collection.objects.clear();
            collection.floor = revision;
            collection.changes += 1;
        }
        for snapshot in self.snapshots.drain(..).filter_map(|it| it.upgrade()) {
            snapshot.revoke();
        }
        (self.object_bytes, self.spec_users) = (0, Users::default());
        for (resource, objects) in objects {
            for object in objects.values() {
                self.count(&resource, None, Some(object));
            }
            self.collection_mut(&resource).objects = objects;
            self.reindex(&resource);
        }
        for collection in self.collections.values_mut() {
            if let Some(index) = &collection.by_label {
                collection.index_label(index.label);
            }
        }
        if let Some(owners) = self.owners.take() {
            self.index_owners(owners.queued);
        }
    }

    /// Recomputes the selectable fields of a resource's objects.
    pub(super) fn reindex(&mut self, resource: &str) {
        let collection = self.collections.get_mut(resource);
        let Some(collection) = collection.filter(|it| !it.selectable.is_empty()) else {
            return;
        };
        for object in collection.objects.values_mut() {
            let indexed = object.with_selectable(&collection.selectable);
            self.object_bytes = self.object_bytes + indexed.size() - object.size();
            object.supersede(&self.history_budget);
            *object = Arc::new(indexed);
        }
    }

    /// Builds the index of owners. `queued` is notified when the garbage collector has work.
    pub(super) fn index_owners(&mut self, queued: Arc<Notify>) {
        let mut owners = Owners::new(queued);
        for (resource, collection) in &self.collections {
            let objects = collection.objects.values();
            for object in objects.filter(|o| o.deleting || !o.owners_json().is_empty()) {
                let change = Change {
                    resource: resource.clone(),
                    previous: None,
                    object: object.clone(),
                    removed: false,
                };
                owners.record(&change, false);
            }
        }
        self.owners = Some(owners);
    }

    /// Applies a committed change, adds it to the history and sends it to the matching watches.
    pub(super) fn publish(&mut self, change: Change) {
        let (resource, key) = (change.resource.clone(), change.object.key.clone());
        let in_deleting_namespace = self.namespace_of(&key).is_some_and(|n| n.deleting);
        if let Some(owners) = &mut self.owners {
            owners.record(&change, in_deleting_namespace);
        }
        let base = change
            .object
            .base_name()
            .and_then(|it| self.base(it))
            .cloned();
        base.as_ref().inspect(|base| change.object.link(base));
        let kept = change.stored().map(|object| {
            let (held, previous) = (self.object_bytes, change.previous.as_deref());
            // The writer's copy of a base takes more memory than the store's.
            let has_own_base = object.base().map(Arc::as_ptr) != base.as_ref().map(Arc::as_ptr);
            let packed = self.packer.pack(&resource, object, held, previous);
            let Some(copy) = packed.or_else(|| has_own_base.then(|| object.unlinked())) else {
                return object.clone();
            };
            base.as_ref().or(object.base()).inspect(|it| copy.link(it));
            // The event keeps the JSON, which all its watches need.
            object.supersede(&self.history_budget);
            Arc::new(copy)
        });
        let event = Arc::new(Event::new(change, &self.history_budget));
        self.revision = event.revision();
        self.lost.end = self.lost.end.min(self.revision);
        let history_events = self.limits.history_events;
        let collection = self.collection_mut(&resource);
        collection.changes += 1;
        collection.history.push_back(event.clone());
        if collection.history.len() > history_events {
            collection.forget_oldest();
        }
        for scope in Scope::around(&key) {
            let watchers = collection.watchers.get(&scope).into_iter().flatten();
            for watcher in watchers.filter(|watcher| event.revision() > watcher.after) {
                watcher.queue.push(&event, watcher.capacity);
            }
        }
        let replaced = match &kept {
            Some(object) => (collection.objects).insert(object.key.clone(), object.clone()),
            None => collection.objects.remove(&key),
        };
        if let Some(index) = &mut collection.by_label {
            index.update(replaced.as_deref(), kept.as_deref());
        }
        self.count(&resource, replaced.as_deref(), kept.as_deref());
        drop((event, replaced));
        self.shed();
    }

    /// See [`Store::amend`](super::Store::amend).
    pub(super) fn amend(&mut self, id: &ObjectId, object: Stored) -> bool {
        let is_current = self.check(id, Expect::Revision(object.revision)).is_ok();
        if !is_current || self.pending.contains_key(id) {
            return false;
        }
        let object = Arc::new(object);
        let collection = self.collection_mut(&id.resource);
        let watches =
            Scope::around(&id.key).map(|it| collection.watchers.get(&it).map_or(0, Vec::len));
        if watches.iter().sum::<usize>() > 1 {
            return false;
        }
        if let Some(old) = collection.objects.insert(id.key.clone(), object.clone()) {
            self.count(&id.resource, Some(&old), Some(&object));
            old.supersede(&self.history_budget);
        }
        true
    }

    /// Drops the oldest history, and the watches and snapshots that need it, until the rest fits
    /// the budget. Their clients list again.
    fn shed(&mut self) {
        while self.history_budget.is_exceeded()
            && let Some(oldest) = self.oldest_retained()
        {
            // A step visits every watcher, so it drops more than one event.
            let cutoff = oldest + (self.revision - oldest) / 8;
            for collection in self.collections.values_mut() {
                while collection
                    .history
                    .front()
                    .is_some_and(|e| e.revision() <= cutoff)
                {
                    collection.forget_oldest();
                }
                let behind = |queue: &&EventQueue| queue.oldest().is_some_and(|r| r <= cutoff);
                collection
                    .queues()
                    .filter(behind)
                    .for_each(EventQueue::revoke);
            }
            self.snapshots.retain(|snapshot| {
                let old = snapshot.upgrade().filter(|s| s.revision <= cutoff);
                old.inspect(|snapshot| snapshot.revoke()).is_none()
            });
        }
    }

    fn oldest_retained(&self) -> Option<u64> {
        let events = self.collections.values().flat_map(|collection| {
            let queued = collection.queues().filter_map(EventQueue::oldest);
            queued.chain(collection.history.front().map(|event| event.revision()))
        });
        events
            .chain(
                self.snapshots
                    .iter()
                    .filter_map(|s| Some(s.upgrade()?.revision)),
            )
            .min()
    }
}

/// The state, shared by requests and the writer thread.
pub(super) struct Cache {
    state: Mutex<State>,
    /// Signals that pending writes have been committed or rejected.
    pub(super) settled: Notify,
}

impl Cache {
    /// Returns the UID of the namespace `kube-system`, which identifies the store.
    pub(super) fn identity(&self) -> Option<String> {
        let scope = Scope::Object(ObjectKey::new("", "kube-system"));
        let found = self.lock().select(NAMESPACES, &scope);
        found.first().map(|namespace| namespace.uid().to_owned())
    }

    pub(super) fn new(limits: Limits, revision: u64) -> Arc<Self> {
        let state = State {
            limits,
            revision,
            assigned: revision,
            base: revision,
            lost: 0..0,
            collections: HashMap::new(),
            pending: HashMap::new(),
            pending_bytes: 0,
            pending_growth: 0,
            object_bytes: 0,
            history_budget: Budget::new(limits.history_bytes),
            snapshots: Vec::new(),
            packer: Packer::default(),
            spec_users: Users::default(),
            owners: None,
        };
        Arc::new(Self {
            state: Mutex::new(state),
            settled: Notify::new(),
        })
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes committed changes visible.
    pub(super) fn committed(&self, changes: Vec<Change>) {
        let mut state = self.lock();
        for change in changes {
            state.settle(&change.id());
            state.publish(change);
        }
        drop(state);
        self.settled.notify_waiters();
    }

    /// Discards all pending writes. `drain` empties the queue while nothing can be added to it.
    pub(super) fn failed(&self, drain: impl FnOnce() -> Vec<Record>) -> Vec<Record> {
        let mut state = self.lock();
        state.pending.clear();
        state.pending_bytes = 0;
        state.pending_growth = 0;
        self.settled.notify_waiters();
        drain()
    }
}
