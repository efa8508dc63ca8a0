//! Finds the objects of a resource by the value of one label.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use super::stored::{ObjectKey, Stored};

/// The keys of the objects that have a label, ordered by the hash of its value.
///
/// With hashes, an entry has the same size however many values there are.
pub(super) struct LabelIndex {
    pub(super) label: &'static str,
    hasher: RandomState,
    entries: BTreeSet<(u64, ObjectKey)>,
}

impl LabelIndex {
    pub(super) fn new<'a>(
        label: &'static str,
        objects: impl Iterator<Item = &'a Arc<Stored>>,
    ) -> Self {
        let hasher = RandomState::new();
        let mut entries: Vec<_> = objects
            .filter_map(|object| Some((hasher.hash_one(object.label(label)?), object.key.clone())))
            .collect();
        // The objects come in order, so a stable sort spares the set most comparisons of keys.
        entries.sort_by_key(|(hash, _)| *hash);
        Self {
            label,
            hasher,
            entries: entries.into_iter().collect(),
        }
    }

    /// Records that an object was created, changed or removed.
    pub(super) fn update(&mut self, old: Option<&Stored>, new: Option<&Stored>) {
        let [before, after] = [old, new].map(|object| object?.label(self.label));
        if before == after {
            return;
        }
        let entry =
            |value: &str, object: &Stored| (self.hasher.hash_one(value), object.key.clone());
        if let Some((value, object)) = before.zip(old) {
            self.entries.remove(&entry(value, object));
        }
        if let Some((value, object)) = after.zip(new) {
            self.entries.insert(entry(value, object));
        }
    }

    /// Returns the keys with `value` in order, beginning at `namespace`. If hashes collide, keys
    /// with another value are among them.
    pub(super) fn keys(&self, value: &str, namespace: &str) -> impl Iterator<Item = &ObjectKey> {
        let wanted = self.hasher.hash_one(value);
        self.entries
            .range((wanted, ObjectKey::new(namespace, ""))..)
            .map_while(move |(hash, key)| (*hash == wanted).then_some(key))
    }
}
