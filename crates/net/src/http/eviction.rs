//! The eviction policy of HTTP ports.

use std::collections::HashMap;
use std::net::IpAddr;

use super::activity::Activity;
use crate::limiter::{ConnectionId, EvictionPolicy};

/// Evicts the connection that has been idle longest, anonymous ones first.
#[derive(Debug, Default)]
pub(super) struct LongestIdle {
    open: HashMap<ConnectionId, Activity>,
    pub(super) evictions: u64,
}

impl EvictionPolicy for LongestIdle {
    type State = Activity;

    // All local clients share one address.
    const EXEMPT_LOOPBACK: bool = true;

    fn insert(&mut self, id: ConnectionId) -> Activity {
        let activity = Activity::new();
        self.open.insert(id, activity.clone());
        activity
    }

    fn remove(&mut self, id: ConnectionId) {
        self.open.remove(&id);
    }

    fn pick_victim(&mut self, peer: Option<IpAddr>) -> Option<ConnectionId> {
        let (_, id) = self
            .open
            .iter()
            .filter(|(id, _)| peer.is_none_or(|peer| id.peer() == peer))
            .filter_map(|(id, activity)| Some((activity.eviction_rank()?, *id)))
            .min()?;
        self.evictions += 1;
        Some(id)
    }
}
