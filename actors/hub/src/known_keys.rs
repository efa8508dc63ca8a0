//! Detects deletions across a relist.

use std::collections::HashSet;
use std::hash::Hash;

/// The keys of the known objects of one kind.
#[derive(Debug)]
pub(super) struct KnownKeys<K> {
    pub(super) all: HashSet<K>,
    /// Keys seen since the current list began.
    listing: Option<HashSet<K>>,
    pub(super) synced: bool,
}

impl<K> Default for KnownKeys<K> {
    fn default() -> Self {
        Self {
            all: HashSet::new(),
            listing: None,
            synced: false,
        }
    }
}

impl<K: Eq + Hash + Clone> KnownKeys<K> {
    pub(super) fn begin_list(&mut self) {
        self.listing = Some(HashSet::new());
    }

    pub(super) fn insert(&mut self, key: &K) {
        if let Some(listing) = &mut self.listing {
            listing.insert(key.clone());
        }
        if !self.all.contains(key) {
            self.all.insert(key.clone());
        }
    }

    pub(super) fn remove(&mut self, key: &K) {
        self.all.remove(key);
    }

    /// Ends the list. Removes and returns the keys that it did not contain.
    pub(super) fn finish_list(&mut self) -> Vec<K> {
        self.synced = true;
        let listed = self.listing.take().unwrap_or_default();
        let deleted: Vec<K> = self.all.difference(&listed).cloned().collect();
        self.all = listed;
        deleted
    }
}
