//! The sequence IDs of statuses that are on their way to the session.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use muster_api::ResourceId;

/// Lets the receiver check a status against the previous one without waiting for the session. If it
/// waited, the broker's queue would overflow during a burst. The session's mailbox bounds the size.
#[derive(Debug, Default)]
pub(super) struct InTransit(Mutex<HashMap<ResourceId, String>>);

impl InTransit {
    fn lock(&self) -> MutexGuard<'_, HashMap<ResourceId, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn sent(&self, uid: &ResourceId, sequence_id: &str) {
        self.lock().insert(uid.clone(), sequence_id.to_owned());
    }

    /// Forgets a status that the index now has, unless a later one is on its way.
    pub(super) fn arrived(&self, uid: &str, sequence_id: &str) {
        let mut ids = self.lock();
        if ids.get(uid).is_some_and(|latest| latest == sequence_id) {
            ids.remove(uid);
        }
    }

    /// Returns a work's latest ID. Call it before reading the index, or the ID may be in neither.
    pub(super) fn latest(&self, uid: &str) -> Option<String> {
        self.lock().get(uid).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_id_stays_until_it_has_arrived() {
        let (ids, uid) = (InTransit::default(), ResourceId::from("a"));
        ids.sent(&uid, "1");
        ids.sent(&uid, "2");
        ids.arrived(&uid, "1");
        assert_eq!(ids.latest(&uid).as_deref(), Some("2"));
        ids.arrived(&uid, "2");
        assert_eq!(ids.latest(&uid), None);
    }
}
