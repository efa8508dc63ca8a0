//! Shares equal values, such as the labels of a set's works.

use std::collections::HashSet;
use std::hash::Hash;
use std::sync::Arc;

/// Minimum number of values before unused ones are pruned.
const PRUNE_THRESHOLD: usize = 16;

/// A set of values that forgets those that are no longer in use.
#[derive(Debug)]
pub struct Interner<T> {
    known: HashSet<Arc<T>>,
    /// Equal values often come in runs, which then need no hashing.
    last: Option<Arc<T>>,
}

impl<T> Default for Interner<T> {
    fn default() -> Self {
        Self {
            known: HashSet::new(),
            last: None,
        }
    }
}

impl<T: Eq + Hash> Interner<T> {
    /// Replaces `value` with an equal one that is known, or remembers it.
    pub fn intern(&mut self, value: &mut Arc<T>) {
        let last = self.last.as_ref().filter(|last| *last == value);
        if let Some(known) = last.or_else(|| self.known.get(value)) {
            *value = Arc::clone(known);
        } else {
            // Prune only when the table is full, to amortize the cost.
            if self.known.len() >= PRUNE_THRESHOLD && self.known.len() == self.known.capacity() {
                self.known.retain(|known| Arc::strong_count(known) > 1);
            }
            self.known.insert(Arc::clone(value));
        }
        self.last = Some(Arc::clone(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_in_use_are_shared_and_the_others_forgotten() {
        let mut interner = Interner::default();
        let (mut first, mut second) = (Arc::new(0), Arc::new(0));
        interner.intern(&mut first);
        for unused in 1..10_000 {
            interner.intern(&mut Arc::new(unused));
        }
        interner.intern(&mut second);
        assert!(Arc::ptr_eq(&first, &second));
        assert!(interner.known.len() < 1_000);
    }
}
