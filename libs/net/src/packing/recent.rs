//! A table of a bounded size, which forgets the entries that were written longest ago.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;

/// The bytes of a table, besides its largest value. Argo CD's spec takes 25 KB of them.
pub(super) const MAX_BYTES: usize = 32 << 20;
/// What an entry takes besides its value.
const ENTRY_BYTES: usize = 256;

/// A value with a size in bytes.
pub(super) trait Measured {
    fn bytes(&self) -> usize;
}

pub(super) struct Recent<K, V> {
    young: HashMap<K, V>,
    /// They go when the young ones have filled half of the table.
    old: HashMap<K, V>,
    young_bytes: usize,
}

impl<K, V> Default for Recent<K, V> {
    fn default() -> Self {
        Self {
            young: HashMap::new(),
            old: HashMap::new(),
            young_bytes: 0,
        }
    }
}

impl<K: Eq + Hash, V: Measured> Recent<K, V> {
    pub(super) fn insert(&mut self, key: K, value: V) {
        self.remove(&key);
        let bytes = ENTRY_BYTES + value.bytes();
        if self.young_bytes + bytes > MAX_BYTES / 2 {
            (self.old, self.young_bytes) = (std::mem::take(&mut self.young), 0);
        }
        self.young_bytes += bytes;
        self.young.insert(key, value);
    }

    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.young.get(key).or_else(|| self.old.get(key))
    }

    pub(super) fn remove<Q: Eq + Hash + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let Some(value) = self.young.remove(key) else {
            return self.old.remove(key);
        };
        self.young_bytes -= ENTRY_BYTES + value.bytes();
        Some(value)
    }
}
