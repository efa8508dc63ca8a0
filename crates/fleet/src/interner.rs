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
                // If most are still in use, the next value must not prune again.
                self.known.reserve(self.known.len());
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

    #[test]
    fn pruning_stays_rare_however_many_values_are_in_use() {
        const NEW_VALUES: usize = 1_000;
        for in_use in 100..=224 {
            let mut interner = Interner::default();
            let mut kept: Vec<_> = (0..in_use).map(Arc::new).collect();
            for value in &mut kept {
                interner.intern(value);
            }
            let mut prunes = 0;
            for value in (in_use..).take(NEW_VALUES) {
                let before = interner.known.len();
                interner.intern(&mut Arc::new(value));
                prunes += usize::from(interner.known.len() <= before);
            }
            assert!(prunes <= 1 + NEW_VALUES / in_use, "{in_use}: {prunes}");
        }
    }
}
