//! A queue that holds at most one value per key.

use std::borrow::Borrow;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;

/// A first-in, first-out queue that keeps the newest value for each key.
///
/// Its length is bounded by the number of keys, however often they change. A key keeps its place
/// when its value is replaced, so a busy key neither starves nor delays the others. An empty queue
/// holds no memory.
///
/// ```
/// use muster_workqueue::Coalescer;
///
/// let mut queue = Coalescer::new();
/// queue.push("web", 1);
/// queue.push("db", 1);
/// queue.push("web", 2);
/// assert_eq!(queue.drain().collect::<Vec<_>>(), [("web", 2), ("db", 1)]);
/// ```
#[derive(Debug, Clone)]
pub struct Coalescer<K, V> {
    /// The entries, by position.
    queue: BTreeMap<u64, (K, V)>,
    positions: HashMap<K, u64>,
}

impl<K, V> Default for Coalescer<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K, V> Coalescer<K, V> {
    /// Creates an empty queue.
    pub fn new() -> Self {
        Self {
            queue: BTreeMap::new(),
            positions: HashMap::new(),
        }
    }

    /// Returns the number of queued keys.
    pub fn len(&self) -> usize {
        self.queue.len()
    }

    /// Returns whether nothing is queued.
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Iterates over the entries, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.queue.values().map(|(key, value)| (key, value))
    }

    /// Removes all entries and returns them, oldest first.
    pub fn drain(&mut self) -> impl ExactSizeIterator<Item = (K, V)> + use<K, V> {
        std::mem::take(self).queue.into_values()
    }
}

impl<K: Eq + Hash + Clone, V> Coalescer<K, V> {
    /// Queues `value`, replacing the value that is queued for `key`, if any.
    pub fn push(&mut self, key: K, value: V) {
        self.merge(key, value, |queued, new| *queued = new);
    }

    /// Queues `value`. If `key` is already queued, calls `merge(queued, value)` instead.
    pub fn merge(&mut self, key: K, value: V, merge: impl FnOnce(&mut V, V)) {
        match self.positions.entry(key) {
            Entry::Occupied(position) => {
                if let Some((_, queued)) = self.queue.get_mut(position.get()) {
                    merge(queued, value);
                }
            }
            Entry::Vacant(vacant) => {
                let position = self.queue.last_key_value().map_or(0, |(last, _)| last + 1);
                self.queue.insert(position, (vacant.key().clone(), value));
                vacant.insert(position);
            }
        }
    }

    /// Removes and returns the oldest entry.
    pub fn pop(&mut self) -> Option<(K, V)> {
        let (_, (key, value)) = self.queue.pop_first()?;
        self.positions.remove(&key);
        self.release_if_empty();
        Some((key, value))
    }

    /// Returns the value that is queued for `key`.
    pub fn get<Q: Eq + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (_, value) = self.queue.get(self.positions.get(key)?)?;
        Some(value)
    }

    /// Removes and returns the value that is queued for `key`.
    pub fn remove<Q: Eq + Hash + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        if self.is_empty() {
            return None; // unlike `get`, `HashMap::remove` would hash the key anyway
        }
        let (_, value) = self.queue.remove(&self.positions.remove(key)?)?;
        self.release_if_empty();
        Some(value)
    }

    /// There is a queue per work, and almost all are idle: a burst must not leave memory behind.
    fn release_if_empty(&mut self) {
        if self.is_empty() {
            *self = Self::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_value_keeps_its_place() {
        let mut queue = Coalescer::new();
        for (key, value) in [("a", 1), ("b", 2), ("a", 3)] {
            queue.push(key, value);
        }
        assert_eq!((queue.len(), queue.get("a")), (2, Some(&3)));
        assert_eq!(
            [queue.pop(), queue.pop(), queue.pop()],
            [Some(("a", 3)), Some(("b", 2)), None]
        );
    }

    #[test]
    fn a_key_that_left_the_queue_rejoins_at_the_back() {
        let mut queue = Coalescer::new();
        for key in ["a", "b", "c"] {
            queue.push(key, 1);
        }
        assert_eq!(queue.remove("b"), Some(1));
        assert_eq!(queue.pop(), Some(("a", 1)));
        queue.push("b", 2);
        queue.push("a", 2);
        assert_eq!(
            queue.drain().collect::<Vec<_>>(),
            [("c", 1), ("b", 2), ("a", 2)]
        );
        assert_eq!(queue.get("c"), None);
    }

    #[test]
    fn merge_combines_values_of_one_key() {
        let mut queue = Coalescer::new();
        for (key, value) in [("a", 1), ("b", 2), ("a", 3)] {
            queue.merge(key, value, |sum, value| *sum += value);
        }
        assert_eq!(queue.iter().collect::<Vec<_>>(), [(&"a", &4), (&"b", &2)]);
    }

    #[test]
    fn an_emptied_queue_releases_its_memory() {
        let mut queue = Coalescer::new();
        (0..1000).for_each(|key| queue.push(key, ()));
        while queue.pop().is_some() {}
        assert_eq!(queue.positions.capacity(), 0);
    }
}
