//! The eviction policy of HTTP ports, and the limits of users.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use tokio::time::Instant;

use super::activity::Activity;
use super::limits::ConnectionLimits;
use crate::limiter::{ConnectionId, EvictionPolicy};

/// Begins the user name of a cluster's agent, in OCM and in muster.
const AGENT_PREFIX: &str = "system:open-cluster-management:";
/// An agent needs one connection, or over HTTP/1.1 one for each request in flight.
const MAX_OF_AGENT: usize = 64;
/// Strangers may fill a port of up to this size, and half of a larger one. The ports of a process
/// share its files.
const SMALL_PORT: usize = 4096;

/// Whom a connection counts for after its login.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Holder {
    user: Arc<str>,
    /// `None` for an agent. Other credentials may be shared by a fleet, so they count by address.
    peer: Option<IpAddr>,
}

impl Holder {
    pub(super) fn new(user: &str, peer: IpAddr) -> Self {
        Self {
            peer: (!user.starts_with(AGENT_PREFIX)).then_some(peer),
            user: user.into(),
        }
    }
}

/// Evicts the connection that has been idle longest, anonymous ones first.
#[derive(Debug)]
pub(super) struct LongestIdle {
    /// The connections without a holder. They count against their address.
    strangers: HashMap<ConnectionId, Activity>,
    held: HashMap<ConnectionId, (Activity, Holder)>,
    by_holder: HashMap<Holder, Vec<ConnectionId>>,
    max_strangers: usize,
    per_peer: usize,
    pub(super) evictions: u64,
}

/// Returns the connection to evict first, with its rank.
fn lowest<'a>(
    all: impl Iterator<Item = (&'a ConnectionId, &'a Activity)>,
) -> Option<((bool, Instant), ConnectionId)> {
    all.filter_map(|(id, activity)| Some((activity.eviction_rank()?, *id)))
        .min()
}

impl LongestIdle {
    pub(super) fn new(limits: &ConnectionLimits) -> Self {
        Self {
            strangers: HashMap::new(),
            held: HashMap::new(),
            by_holder: HashMap::new(),
            max_strangers: SMALL_PORT.max(limits.total / 2),
            per_peer: limits.per_peer,
            evictions: 0,
        }
    }

    /// Gives a connection to a holder. Returns false if that has reached its limit.
    pub(super) fn assign(&mut self, id: ConnectionId, holder: &Holder) -> bool {
        let limit = match holder.peer {
            None => MAX_OF_AGENT,
            Some(peer) if peer.is_loopback() => usize::MAX,
            Some(_) => self.per_peer,
        };
        if self.by_holder.get(holder).map_or(0, Vec::len) >= limit {
            return self.held.contains_key(&id);
        }
        if let Some(activity) = self.strangers.remove(&id) {
            self.held.insert(id, (activity, holder.clone()));
            let ids = self.by_holder.entry(holder.clone());
            ids.or_insert_with(|| Vec::with_capacity(1)).push(id);
        }
        true
    }

    /// Picks the holder's connection that has been idle longest.
    pub(super) fn pick_of(&mut self, holder: &Holder) -> Option<ConnectionId> {
        let ids = self.by_holder.get(holder)?.iter();
        let (_, id) = lowest(ids.filter_map(|id| Some((id, &self.held.get(id)?.0))))?;
        self.evictions += 1;
        Some(id)
    }
}

impl EvictionPolicy for LongestIdle {
    type State = Activity;

    // All local clients share one address.
    const EXEMPT_LOOPBACK: bool = true;

    fn insert(&mut self, id: ConnectionId) -> Activity {
        let activity = Activity::new();
        self.strangers.insert(id, activity.clone());
        activity
    }

    fn remove(&mut self, id: ConnectionId) {
        self.strangers.remove(&id);
        if let Some((_, holder)) = self.held.remove(&id)
            && let Some(ids) = self.by_holder.get_mut(&holder)
        {
            ids.retain(|other| *other != id);
            if ids.is_empty() {
                self.by_holder.remove(&holder);
            }
        }
    }

    fn pick_victim(&mut self, peer: Option<IpAddr>) -> Option<ConnectionId> {
        let strangers = self.strangers.iter();
        let mut victim = lowest(strangers.filter(|(id, _)| peer.is_none_or(|it| id.peer() == it)));
        // A flood does not cause a scan of the fleet.
        if peer.is_none() && victim.is_none_or(|((is_authenticated, _), _)| is_authenticated) {
            let held = self.held.iter().map(|(id, (activity, _))| (id, activity));
            victim = victim.into_iter().chain(lowest(held)).min();
        }
        let (_, id) = victim?;
        self.evictions += 1;
        Some(id)
    }

    fn is_full(&self) -> bool {
        self.strangers.len() >= self.max_strangers
    }
}
