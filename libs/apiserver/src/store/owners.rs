//! The ownership index, and the queue of objects that the garbage collector has to check.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use muster_workqueue::Coalescer;
use tokio::sync::Notify;

use super::change::{Change, ObjectId};
use super::stored::ObjectKey;
use crate::resources::builtin::NAMESPACES;

/// Who owns whom. Only objects that have an owner or are being deleted take memory here.
#[derive(Default)]
pub(super) struct Owners {
    /// Dependents by the UID of their owner.
    pub(super) dependents: HashMap<String, HashSet<ObjectId>>,
    /// Objects that are being deleted, by UID.
    deleting: HashMap<String, ObjectId>,
    /// Objects to check, each with the UIDs of its owners that were just removed.
    pub(super) queue: Coalescer<ObjectId, Vec<String>>,
    pub(super) queued: Arc<Notify>,
}

impl Owners {
    pub(super) fn new(queued: Arc<Notify>) -> Self {
        Self {
            queued,
            ..Self::default()
        }
    }

    pub(super) fn record(&mut self, change: &Change, namespace_is_deleting: bool) {
        let (id, object, uid) = (change.id(), &change.object, change.object.uid());
        let previous = change.previous.as_deref();
        if change.removed
            || previous.map_or(&[][..], |old| old.owners_json()) != object.owners_json()
        {
            self.relink(change);
        }
        let marked = object.deleting && previous.is_none_or(|old| !old.deleting);
        if change.removed {
            self.deleting.remove(uid);
            for dependent in self.dependents.get(uid).cloned().unwrap_or_default() {
                // As in Kubernetes, a namespaced object cannot own a cluster-scoped one.
                if object.key.namespace.is_empty() || !dependent.key.namespace.is_empty() {
                    self.enqueue(dependent, vec![uid.to_owned()]);
                }
            }
        } else if object.deleting {
            self.deleting.insert(uid.to_owned(), id.clone());
            self.enqueue(id, Vec::new());
        }
        if namespace_is_deleting && (change.removed || marked || previous.is_none()) {
            let key = ObjectKey::new("", &object.key.namespace);
            self.enqueue(
                ObjectId {
                    resource: NAMESPACES.into(),
                    key,
                },
                Vec::new(),
            );
        }
    }

    fn relink(&mut self, change: &Change) {
        let id = change.id();
        for owner in change.previous.iter().flat_map(|old| old.owners()) {
            if let Some(dependents) = self.dependents.get_mut(&owner.uid) {
                dependents.remove(&id);
                if dependents.is_empty() {
                    self.dependents.remove(&owner.uid);
                }
            }
            if let Some(waiting) = self.deleting.get(&owner.uid) {
                self.enqueue(waiting.clone(), Vec::new());
            }
        }
        if !change.removed {
            for owner in change.object.owners() {
                self.dependents
                    .entry(owner.uid)
                    .or_default()
                    .insert(id.clone());
            }
            self.enqueue(id, Vec::new());
        }
    }

    pub(super) fn enqueue(&mut self, id: ObjectId, removed_owners: Vec<String>) {
        self.queue.merge(id, removed_owners, Vec::extend);
        self.queued.notify_one();
    }
}
