//! A small cache for the results of pure functions.

use std::collections::VecDeque;

/// How many results are kept. Equal inputs come in runs, such as the works of one replica set.
const CAPACITY: usize = 32;

/// The latest results, by their input or its SHA-256. Keep one per thread, so it needs no lock.
#[derive(Debug)]
pub(crate) struct Recent<T>(VecDeque<(Box<[u8]>, T)>);

impl<T> Recent<T> {
    pub(crate) const fn new() -> Self {
        Self(VecDeque::new())
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&T> {
        let mut entries = self.0.iter();
        entries.find_map(|(known, result)| (**known == *key).then_some(result))
    }

    /// Adds a result, which hides any earlier one for this key, and drops the oldest if necessary.
    pub(crate) fn insert(&mut self, key: &[u8], result: T) {
        self.0.truncate(CAPACITY - 1);
        self.0.push_front((key.into(), result));
    }
}
