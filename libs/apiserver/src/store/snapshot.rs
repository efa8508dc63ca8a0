//! The objects of a list, held while a client reads them.

use std::sync::{Arc, Mutex, PoisonError};

use super::stored::Stored;
use crate::model::budget::{Budget, Lease};

/// Objects at one revision. The store revokes a snapshot that keeps too many old versions alive.
#[derive(Debug)]
pub(crate) struct Snapshot {
    pub(crate) revision: u64,
    pub(crate) len: usize,
    objects: Mutex<Option<(Vec<Arc<Stored>>, Lease)>>,
}

impl Snapshot {
    pub(crate) fn new(revision: u64, mut objects: Vec<Arc<Stored>>, budget: &Arc<Budget>) -> Self {
        objects.shrink_to_fit();
        let lease = budget.charge(size_of_val(&objects[..]));
        Self {
            revision,
            len: objects.len(),
            objects: Mutex::new(Some((objects, lease))),
        }
    }

    /// Returns `None` past the end, or once the snapshot is revoked.
    pub(crate) fn get(&self, at: usize) -> Option<Arc<Stored>> {
        let objects = self.objects.lock().unwrap_or_else(PoisonError::into_inner);
        objects.as_ref()?.0.get(at).cloned()
    }

    pub(super) fn revoke(&self) {
        *self.objects.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}
