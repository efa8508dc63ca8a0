//! Subscriptions, found by the name of their object.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use hashbrown::HashTable;

use crate::subscription::Subscription;

/// The entries for the objects of one type in one namespace. An object can have several.
///
/// There is one entry per watched object, so names are read from the subscriptions instead of being
/// stored again as keys.
#[derive(Debug)]
pub(crate) struct ByName<T> {
    entries: HashTable<T>,
    hasher: RandomState,
    objects: usize,
}

impl<T> Default for ByName<T> {
    fn default() -> Self {
        Self {
            entries: HashTable::new(),
            hasher: RandomState::new(),
            objects: 0,
        }
    }
}

fn name_of(entry: &impl AsRef<Subscription>) -> &str {
    &entry.as_ref().path.name
}

impl<T: AsRef<Subscription>> ByName<T> {
    pub(crate) fn insert(&mut self, entry: T) {
        self.objects += usize::from(!self.contains(name_of(&entry)));
        let hash = |entry: &T| self.hasher.hash_one(name_of(entry));
        self.entries.insert_unique(hash(&entry), entry, hash);
    }

    pub(crate) fn remove(&mut self, subscription: &Subscription) {
        let name = &*subscription.path.name;
        let is_same = |entry: &T| entry.as_ref().id == subscription.id;
        if let Ok(entry) = self.entries.find_entry(self.hasher.hash_one(name), is_same) {
            entry.remove();
            self.objects -= usize::from(!self.contains(name));
        }
    }

    fn contains(&self, name: &str) -> bool {
        self.get(name).next().is_some()
    }

    pub(crate) fn get(&self, name: &str) -> impl Iterator<Item = &T> {
        let candidates = self.entries.iter_hash(self.hasher.hash_one(name));
        candidates.filter(move |entry| name_of(*entry) == name)
    }

    pub(crate) fn get_mut(&mut self, name: &str) -> impl Iterator<Item = &mut T> {
        let candidates = self.entries.iter_hash_mut(self.hasher.hash_one(name));
        candidates.filter(move |entry| name_of(&**entry) == name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &T> {
        self.entries.iter()
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.entries.iter_mut()
    }

    /// Returns the number of distinct objects.
    pub(crate) const fn objects(&self) -> usize {
        self.objects
    }

    /// Returns the name of each object once.
    pub(crate) fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        let is_first = |entry: &&T| {
            let first = self.get(name_of(*entry)).next();
            first.is_some_and(|first| std::ptr::eq(first, *entry))
        };
        let distinct = self.iter().filter(is_first);
        distinct.map(|entry| &entry.as_ref().path.name)
    }
}
