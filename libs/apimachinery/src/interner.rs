//! Shares equal values, such as the names and labels of many objects.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

/// The number of values that an interner remembers.
const SLOTS: u64 = 2048;

/// Recently seen values. One that shares its slot with a newer one is forgotten.
#[derive(Debug)]
pub struct Interner<T: ?Sized>(HashMap<u64, Arc<T>>);

impl<T: ?Sized> Clone for Interner<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T: ?Sized> Default for Interner<T> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<T: Hash + PartialEq + ?Sized> Interner<T> {
    /// Replaces `value` with an equal one that is known, or remembers it.
    pub fn intern(&mut self, value: &mut Arc<T>) {
        let mut hasher = DefaultHasher::new();
        value.hash(&mut hasher);
        let slot = self.0.entry(hasher.finish() % SLOTS);
        let known = slot.or_insert_with(|| Arc::clone(value));
        if known == value {
            *value = Arc::clone(known);
        } else {
            *known = Arc::clone(value);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_are_shared_and_the_memory_is_bounded() {
        let mut interner = Interner::default();
        for number in 0..10_000 {
            let (mut first, mut second) = (Arc::new(number), Arc::new(number));
            interner.intern(&mut first);
            interner.intern(&mut second);
            assert!(Arc::ptr_eq(&first, &second) && *second == number);
        }
        assert!(interner.0.len() <= 2048);
    }
}
