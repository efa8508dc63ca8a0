//! The room in an embedded store, less what the sets have been promised.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use muster_apiserver::{ApiServer, Demand};
use muster_fleet::room::{Need, Shortage};

/// The store that has a hub's works.
#[derive(Debug, Clone)]
pub struct Room {
    store: ApiServer,
    /// The sum of all claims. The aggregators share a thread, so none comes between another's check and
    /// its claim.
    promised: Arc<[AtomicUsize; 3]>,
}

impl Room {
    /// Returns the room in a store, of which nothing is promised.
    pub fn new(store: ApiServer) -> Self {
        Self {
            store,
            promised: Arc::default(),
        }
    }
}

const fn amounts(need: Need) -> [usize; 3] {
    [need.works, need.paged_bytes, need.resident_bytes]
}

/// What one set has been promised. Dropping it frees that.
#[derive(Debug)]
pub(crate) struct Claim {
    room: Room,
    own: Need,
}

impl Claim {
    pub(crate) fn new(room: Room) -> Self {
        let own = Need::default();
        Self { room, own }
    }

    /// Returns what would be missing if the set claimed `need` instead.
    pub(crate) fn shortage(&self, need: Need) -> Option<Shortage> {
        let (old, new) = (amounts(self.own), amounts(need));
        let sum = |at: usize| self.room.promised[at].load(Relaxed) - old[at] + new[at];
        let found = self.room.store.shortage(Demand {
            objects: sum(0),
            own_bytes: sum(1),
            spec_bytes: sum(2),
        })?;
        Some(Shortage {
            needed: found.needed,
            free: found.free,
            limit: found.limit,
        })
    }

    pub(crate) fn set(&mut self, need: Need) {
        let old = amounts(std::mem::replace(&mut self.own, need));
        for ((sum, old), new) in self.room.promised.iter().zip(old).zip(amounts(need)) {
            sum.fetch_add(new, Relaxed);
            sum.fetch_sub(old, Relaxed);
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.set(Need::default());
    }
}
