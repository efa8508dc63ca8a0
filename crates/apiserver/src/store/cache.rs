//! The in-memory state: current objects, event history and watchers.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use super::change::{Change, Record};
use super::stored::{Event, EventKind, ObjectKey, Stored};

/// The maximum total [`Event::size`] of a resource's history, and of a watcher's queue.
pub(super) const MAX_EVENT_BYTES: usize = 64 << 20;

/// An event in a watcher's queue, with its share of the queue's byte budget.
pub(crate) type QueuedEvent = (Arc<Event>, OwnedSemaphorePermit);

/// Sizes that bound the store's memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Past events kept per resource for watches that resume.
    pub(crate) history_events: usize,
    /// Events queued per watch before it is closed as too slow.
    pub(crate) watcher_queue_events: usize,
}

/// The subset of a resource's objects to read.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Scope {
    All,
    Namespace(String),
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
    pub(super) events: mpsc::Sender<QueuedEvent>,
    /// One permit for each byte that still fits into the queue.
    pub(super) budget: Arc<Semaphore>,
}

impl Watcher {
    /// Queues an event. Returns false if the queue is full or closed.
    fn offer(&self, event: &Arc<Event>) -> bool {
        let bytes = u32::try_from(event.size()).unwrap_or(u32::MAX);
        let permit = self.budget.clone().try_acquire_many_owned(bytes);
        permit.is_ok_and(|permit| self.events.try_send((event.clone(), permit)).is_ok())
    }
}

#[derive(Default)]
pub(super) struct Collection {
    pub(super) objects: BTreeMap<ObjectKey, Arc<Stored>>,
    pub(super) history: VecDeque<Arc<Event>>,
    /// The total size of the events in `history`.
    pub(super) history_bytes: usize,
    /// Events up to this revision are no longer in the history.
    pub(super) floor: u64,
    /// Counts changes to `objects`, including rollbacks.
    pub(super) changes: u64,
    pub(super) watchers: HashMap<Scope, Vec<Watcher>>,
}

pub(super) struct State {
    /// The revision of the last write.
    pub(super) revision: u64,
    /// The last revision published to watches. It lags `revision` during a commit.
    pub(super) published: u64,
    /// The revision at startup. There is no history before it.
    pub(super) base: u64,
    pub(super) collections: HashMap<Arc<str>, Collection>,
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

    pub(super) fn select(&self, resource: &str, scope: &Scope) -> Vec<Arc<Stored>> {
        let Some(collection) = self.collections.get(resource) else {
            return Vec::new();
        };
        match scope {
            Scope::All => collection.objects.values().cloned().collect(),
            Scope::Object(key) => collection.objects.get(key).cloned().into_iter().collect(),
            Scope::Namespace(namespace) => {
                let first = ObjectKey {
                    namespace: namespace.clone(),
                    name: String::new(),
                };
                collection
                    .objects
                    .range(first..)
                    .take_while(|(key, _)| key.namespace == *namespace)
                    .map(|(_, object)| object.clone())
                    .collect()
            }
        }
    }

    pub(super) fn apply(&mut self, change: &Change) {
        let collection = self.collection_mut(&change.resource);
        collection.changes += 1;
        let objects = &mut collection.objects;
        if change.removed {
            objects.remove(&change.object.key);
        } else {
            objects.insert(change.object.key.clone(), change.object.clone());
        }
    }

    fn undo(&mut self, change: &Change) {
        let collection = self.collection_mut(&change.resource);
        collection.changes += 1;
        let objects = &mut collection.objects;
        match &change.previous {
            Some(previous) => objects.insert(previous.key.clone(), previous.clone()),
            None => objects.remove(&change.object.key),
        };
    }

    /// Adds the change to the history and sends it to the matching watches.
    pub(super) fn publish(&mut self, change: Change, limits: Limits) {
        let kind = match (&change.previous, change.removed) {
            (_, true) => EventKind::Deleted,
            (None, false) => EventKind::Added,
            (Some(_), false) => EventKind::Modified,
        };
        let event = Arc::new(Event::new(kind, change.object, change.previous));
        self.published = event.revision();
        let collection = self.collection_mut(&change.resource);
        collection.history.push_back(event.clone());
        collection.history_bytes += event.size();
        while (collection.history.len() > limits.history_events
            || collection.history_bytes > MAX_EVENT_BYTES)
            && let Some(dropped) = collection.history.pop_front()
        {
            collection.history_bytes -= dropped.size();
            collection.floor = dropped.revision();
        }
        let key = &event.object.key;
        let scopes = [
            Scope::All,
            Scope::Namespace(key.namespace.clone()),
            Scope::Object(key.clone()),
        ];
        for scope in scopes {
            let Some(watchers) = collection.watchers.get_mut(&scope) else {
                continue;
            };
            // Like kube-apiserver, close a watch whose queue is full. Its client then relists.
            watchers.retain(|watcher| event.revision() <= watcher.after || watcher.offer(&event));
            if watchers.is_empty() {
                collection.watchers.remove(&scope);
            }
        }
    }
}

/// Lets the writer thread publish or roll back changes.
#[derive(Clone)]
pub(crate) struct Publisher {
    pub(super) state: Arc<Mutex<State>>,
    pub(super) limits: Limits,
}

impl Publisher {
    /// Makes committed changes visible to watches.
    pub(crate) fn committed(&self, changes: impl IntoIterator<Item = Change>) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        for change in changes {
            state.publish(change, self.limits);
        }
    }

    /// Rolls back the failed changes and those queued after them. `queued` runs while no further
    /// change can be queued.
    pub(crate) fn failed(
        &self,
        mut batch: Vec<Record>,
        queued: impl FnOnce() -> Vec<Record>,
    ) -> Vec<Record> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        batch.extend(queued());
        let revision = state.revision;
        for record in batch.iter().rev() {
            state.undo(&record.change);
            // Lists may have shown the rolled-back changes, so force clients to relist.
            if let Some(collection) = state.collections.get_mut(&record.change.resource) {
                collection.watchers.clear();
                collection.history.clear();
                collection.history_bytes = 0;
                collection.floor = revision;
            }
        }
        state.published = revision;
        batch
    }
}
