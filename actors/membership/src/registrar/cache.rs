//! The known objects of one watch.

use std::collections::{BTreeMap, BTreeSet};

use muster_runtime::watching::WatchEvent;

/// Reduced objects by key.
#[derive(Debug)]
pub(super) struct Cache<K, V> {
    pub(super) items: BTreeMap<K, V>,
    /// The keys that the current list has not delivered yet.
    unlisted: BTreeSet<K>,
    /// Whether a list has ever completed.
    pub(super) synced: bool,
}

impl<K, V> Default for Cache<K, V> {
    fn default() -> Self {
        Self {
            items: BTreeMap::new(),
            unlisted: BTreeSet::new(),
            synced: false,
        }
    }
}

impl<K: Ord + Clone, V> Cache<K, V> {
    /// Applies an event, in which `None` is an object to ignore. Returns the changed keys with
    /// their previous values.
    pub(super) fn apply(&mut self, event: WatchEvent<Option<(K, V)>>) -> Vec<(K, Option<V>)> {
        let removed = match event {
            WatchEvent::Item(Some((key, value))) | WatchEvent::Changed(Some((key, value))) => {
                self.unlisted.remove(&key);
                return vec![(key.clone(), self.items.insert(key, value))];
            }
            WatchEvent::Item(None) | WatchEvent::Changed(None) | WatchEvent::Gone(None) => {
                return Vec::new();
            }
            WatchEvent::Listing => {
                self.unlisted = self.items.keys().cloned().collect();
                return Vec::new();
            }
            WatchEvent::Gone(Some((key, _))) => BTreeSet::from([key]),
            WatchEvent::Listed => {
                self.synced = true;
                std::mem::take(&mut self.unlisted)
            }
        };
        let remove = |key| {
            let previous = self.items.remove(&key);
            (key, previous)
        };
        removed.into_iter().map(remove).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_reveals_missed_deletions() {
        let mut cache = Cache::default();
        assert_eq!(
            cache.apply(WatchEvent::Changed(Some(("a", 1)))),
            [("a", None)]
        );
        cache.apply(WatchEvent::Changed(Some(("b", 2))));
        cache.apply(WatchEvent::Listing);
        assert_eq!(
            cache.apply(WatchEvent::Item(Some(("a", 3)))),
            [("a", Some(1))]
        );
        assert_eq!(cache.apply(WatchEvent::Listed), [("b", Some(2))]);
        assert_eq!(cache.items, [("a", 3)].into());
    }
}
