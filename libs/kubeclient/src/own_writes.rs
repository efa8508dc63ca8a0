//! Lets a watch of metadata take an object from the write that has caused its event.

use std::collections::HashMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

use crate::object::{AnyObject, Versioned};

/// How long an event waits for the response to a write, before the object is read after all.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The writes of one client to the objects of one [`Collection`](crate::Collection). Cheap to clone.
#[derive(Clone, Default)]
pub struct OwnWrites(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    ended: Notify,
}

#[derive(Default)]
struct State {
    /// The number of unanswered writes, by UID.
    running: HashMap<String, usize>,
    /// The latest results by UID, while a watch wants them.
    results: Option<HashMap<String, AnyObject>>,
}

impl fmt::Debug for OwnWrites {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnWrites").finish_non_exhaustive()
    }
}

/// A write that has no response yet. Drop it if that fails.
#[derive(Debug)]
pub struct Writing<'a> {
    writes: &'a OwnWrites,
    uid: &'a str,
}

impl OwnWrites {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Announces a write to an object.
    pub fn begin<'a>(&'a self, uid: &'a str) -> Writing<'a> {
        *self.state().running.entry(uid.to_owned()).or_default() += 1;
        Writing { writes: self, uid }
    }

    /// Forgets all results, and says whether to keep further ones.
    pub(crate) fn reset(&self, are_wanted: bool) {
        self.state().results = are_wanted.then(HashMap::new);
    }

    /// Removes the latest result for an object, once it `suffices` or no write is left.
    pub(crate) async fn take(
        &self,
        uid: &str,
        suffices: impl Fn(&AnyObject) -> bool,
    ) -> Option<AnyObject> {
        let wait = async {
            loop {
                let ended = self.0.ended.notified();
                {
                    let mut state = self.state();
                    let result = state.results.as_mut()?.remove(uid).filter(&suffices);
                    if result.is_some() || !state.running.contains_key(uid) {
                        return result;
                    }
                }
                ended.await;
            }
        };
        timeout(RESPONSE_TIMEOUT, wait).await.ok()?
    }

    /// Forgets an object that is gone.
    pub(crate) fn forget(&self, uid: &str) {
        if let Some(results) = &mut self.state().results {
            results.remove(uid);
        }
    }
}

impl Writing<'_> {
    /// Ends the write. `result` returns the whole object after it, in the type of the collection.
    pub fn succeeded<K: Versioned>(self, result: impl FnOnce() -> Option<K>) {
        let is_wanted = self.writes.state().results.is_some();
        if let Some(object) = is_wanted.then(result).flatten()
            && let Some(results) = &mut self.writes.state().results
        {
            results.insert(self.uid.to_owned(), AnyObject::new(object));
        }
    }
}

impl Drop for Writing<'_> {
    fn drop(&mut self) {
        let mut state = self.writes.state();
        match state.running.get_mut(self.uid) {
            Some(count @ 2..) => *count -= 1,
            _ => drop(state.running.remove(self.uid)),
        }
        drop(state);
        self.writes.0.ended.notify_waiters();
    }
}
