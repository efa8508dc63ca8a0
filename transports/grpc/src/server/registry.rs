//! The open subscriptions of a service, by name.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::reviews::Key;

/// A further subscription of one user under one name replaces the oldest, which is usually on a dead
/// connection.
const MAX_PER_USER: usize = 4;

/// A subscription. Dropping `value` must end it.
pub(super) struct Entry<T> {
    id: u64,
    user: Key,
    pub(super) value: T,
}

struct State<T> {
    entries: HashMap<Arc<str>, Vec<Entry<T>>>,
    next_id: u64,
}

/// Subscriptions with a value each. Clones share their state.
pub(super) struct Registry<T>(Arc<Mutex<State<T>>>);

impl<T> Clone for Registry<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Default for Registry<T> {
    fn default() -> Self {
        let entries = HashMap::new();
        Self(Arc::new(Mutex::new(State {
            entries,
            next_id: 0,
        })))
    }
}

impl<T> Registry<T> {
    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a subscription, until the result is dropped.
    pub(super) fn add(&self, name: &str, user: Key, value: T) -> Registered<T> {
        let (name, mut state) = (Arc::<str>::from(name), self.lock());
        state.next_id += 1;
        let id = state.next_id;
        let entries = state.entries.entry(Arc::clone(&name)).or_default();
        let mut own = entries
            .iter()
            .filter(|entry| entry.user == user)
            .map(|entry| entry.id);
        if let Some(oldest) = own.next()
            && 1 + own.count() >= MAX_PER_USER
        {
            entries.retain(|entry| entry.id != oldest);
        }
        entries.reserve_exact(1);
        entries.push(Entry { id, user, value });
        Registered {
            registry: self.clone(),
            name,
            id,
        }
    }

    /// Calls `visit` with the subscriptions of a name, oldest first. It may remove some.
    pub(super) fn with<R>(&self, name: &str, visit: impl FnOnce(&mut Vec<Entry<T>>) -> R) -> R {
        let mut state = self.lock();
        let Some(entries) = state.entries.get_mut(name) else {
            return visit(&mut Vec::new());
        };
        let result = visit(entries);
        if entries.is_empty() {
            state.entries.remove(name);
        }
        result
    }

    /// Ends all subscriptions.
    pub(super) fn clear(&self) {
        self.lock().entries.clear();
    }
}

/// Keeps a subscription in its registry.
pub(super) struct Registered<T> {
    registry: Registry<T>,
    pub(super) name: Arc<str>,
    id: u64,
}

impl<T> Registered<T> {
    /// Removes the subscription before this is dropped.
    pub(super) fn remove(&self) {
        self.registry.with(&self.name, |entries| {
            entries.retain(|entry| entry.id != self.id);
        });
    }
}

impl<T> Drop for Registered<T> {
    fn drop(&mut self) {
        self.remove();
    }
}
