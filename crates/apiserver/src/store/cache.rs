//! The in-memory state: committed objects, event history and watchers.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::sync::Notify;

use super::change::{Change, ObjectId, Record};
use super::event::{Event, EventQueue};
use super::owners::Owners;
use super::packer::Packer;
use super::snapshot::Snapshot;
use super::stored::{ObjectKey, Stored};
use crate::model::budget::Budget;
use crate::resources::builtin::NAMESPACES;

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
}

impl Collection {
    pub(super) fn queues(&self) -> impl Iterator<Item = &EventQueue> {
        self.watchers
            .values()
            .flatten()
            .map(|watcher| &*watcher.queue)
    }

    fn forget_oldest(&mut self) {
        if let Some(event) = self.history.pop_front() {
            self.floor = event.revision();
        }
    }
}

pub(super) struct State {
    pub(super) limits: Limits,
    /// The revision of the last commit. Readers see nothing newer.
    pub(super) revision: u64,
    /// The last revision that was given to a write.
    pub(super) assigned: u64,
    /// The revision at startup. There is no history before it.
    base: u64,
    pub(super) collections: HashMap<Arc<str>, Collection>,
    /// Objects whose write is waiting for its commit, with their growth in bytes.
    pub(super) pending: HashMap<ObjectId, usize>,
    pub(super) pending_bytes: usize,
    /// What the pending writes will add to `object_bytes`.
    pub(super) pending_growth: usize,
    pub(super) object_bytes: usize,
    pub(super) history_budget: Arc<Budget>,
    snapshots: Vec<Weak<Snapshot>>,
    packer: Packer,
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

    /// Applies a committed change, adds it to the history and sends it to the matching watches.
    pub(super) fn publish(&mut self, change: Change) {
        let (resource, key) = (change.resource.clone(), change.object.key.clone());
        let in_deleting_namespace = self.namespace_of(&key).is_some_and(|n| n.deleting);
        if let Some(owners) = &mut self.owners {
            owners.record(&change, in_deleting_namespace);
        }
        let kept = change.stored().map(|object| {
            let Some(packed) = self.packer.pack(&resource, object) else {
                return object.clone();
            };
            // The event keeps the JSON, which all its watches need.
            object.supersede(&self.history_budget);
            Arc::new(packed)
        });
        let event = Arc::new(Event::new(change, &self.history_budget));
        self.revision = event.revision();
        let history_events = self.limits.history_events;
        let collection = self.collection_mut(&resource);
        collection.changes += 1;
        collection.history.push_back(event.clone());
        if collection.history.len() > history_events {
            collection.forget_oldest();
        }
        for scope in [
            Scope::All,
            Scope::Namespace(key.namespace.clone()),
            Scope::Object(key.clone()),
        ] {
            let watchers = collection.watchers.get(&scope).into_iter().flatten();
            for watcher in watchers.filter(|watcher| event.revision() > watcher.after) {
                watcher.queue.push(&event, watcher.capacity);
            }
        }
        let (added, replaced) = match kept {
            Some(object) => (object.size(), collection.objects.insert(key, object)),
            None => (0, collection.objects.remove(&key)),
        };
        self.object_bytes = self.object_bytes + added - replaced.map_or(0, |old| old.size());
        drop(event);
        self.shed();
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
    pub(super) fn new(limits: Limits, revision: u64) -> Arc<Self> {
        let state = State {
            limits,
            revision,
            assigned: revision,
            base: revision,
            collections: HashMap::new(),
            pending: HashMap::new(),
            pending_bytes: 0,
            pending_growth: 0,
            object_bytes: 0,
            history_budget: Budget::new(limits.history_bytes),
            snapshots: Vec::new(),
            packer: Packer::default(),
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
            if let Some(growth) = state.pending.remove(&change.id()) {
                state.pending_bytes -= change.object.size();
                state.pending_growth -= growth;
            }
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
