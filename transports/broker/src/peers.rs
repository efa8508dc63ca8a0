//! The broker's eviction policy.
//!
//! Only half-open connections, which have not logged in yet, can be evicted. The peer with the most
//! of them loses its oldest, so a real client logs in before its turn comes.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use muster_net::{ConnectionId, EvictionPolicy, LimitError, Limiter, Slot};

use crate::metrics::{self, Reason};

/// Connection limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ConnectionLimits {
    /// In total.
    pub(crate) total: usize,
    /// Per peer.
    pub(crate) of_peer: usize,
    /// For connections that have not logged in.
    pub(crate) half_open: usize,
}

impl ConnectionLimits {
    pub(crate) fn limiter(self) -> Arc<Limiter<HalfOpen>> {
        let policy = HalfOpen {
            limit: self.half_open,
            count: 0,
            by_peer: HashMap::new(),
        };
        Limiter::new(self.total, self.of_peer, policy)
    }
}

/// The connections that have not logged in.
#[derive(Debug)]
pub(crate) struct HalfOpen {
    limit: usize,
    count: usize,
    by_peer: HashMap<IpAddr, BTreeSet<ConnectionId>>,
}

impl EvictionPolicy for HalfOpen {
    /// Whether the client has logged in.
    type State = AtomicBool;

    fn insert(&mut self, id: ConnectionId) -> AtomicBool {
        self.by_peer.entry(id.peer()).or_default().insert(id);
        self.count += 1;
        AtomicBool::new(false)
    }

    fn remove(&mut self, id: ConnectionId) {
        let Some(ids) = self.by_peer.get_mut(&id.peer()) else {
            return;
        };
        if ids.remove(&id) {
            self.count -= 1;
        }
        if ids.is_empty() {
            self.by_peer.remove(&id.peer());
        }
    }

    fn pick_victim(&mut self, peer: Option<IpAddr>) -> Option<ConnectionId> {
        let candidates = match peer {
            Some(peer) => self.by_peer.get(&peer)?,
            None => self.by_peer.values().max_by_key(|ids| ids.len())?,
        };
        let oldest = *candidates.first()?;
        tracing::debug!(peer = %oldest.peer(), "closed an unauthenticated connection");
        metrics::refused(Reason::HalfOpen);
        Some(oldest)
    }

    fn is_full(&self) -> bool {
        self.count >= self.limit
    }
}

/// A client's connection slot, which a login protects from eviction.
#[derive(Debug)]
pub(crate) struct ClientSlot(Slot<HalfOpen>);

impl ClientSlot {
    pub(crate) fn new(slot: Slot<HalfOpen>) -> Self {
        Self(slot)
    }

    /// Completes when the connection is evicted.
    pub(crate) async fn closed(&self) {
        self.0.evicted().await;
    }

    /// Records the login. Returns false if the connection has already been evicted.
    pub(crate) fn keep(&self) -> bool {
        self.0.state().store(true, Ordering::Release);
        self.0.with_policy(HalfOpen::remove);
        !self.0.is_evicted()
    }

    /// Stops counting the connection against its address, because a quota of sessions limits its user.
    pub(crate) fn release_peer(&self) {
        self.0.release_peer();
    }

    /// Whether the client has logged in.
    pub(crate) fn is_kept(&self) -> bool {
        self.0.state().load(Ordering::Acquire)
    }
}

/// The reason under which a refusal at this limit is counted.
pub(crate) const fn reason(limit: LimitError) -> Reason {
    match limit {
        LimitError::Total => Reason::Connections,
        LimitError::PerPeer => Reason::Peer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Peers(Arc<Limiter<HalfOpen>>);

    impl Peers {
        fn arrive(&self, address: IpAddr) -> Result<ClientSlot, Reason> {
            self.0.admit(address).map(ClientSlot::new).map_err(reason)
        }

        fn counts(&self) -> (usize, usize, usize) {
            let half_open = self.0.with_policy(|policy| policy.count);
            (self.0.connections(), half_open, self.0.peers())
        }
    }

    fn peer(last: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, last])
    }

    fn peers(total: usize, of_peer: usize, half_open: usize) -> Peers {
        let connection_limits = ConnectionLimits {
            total,
            of_peer,
            half_open,
        };
        Peers(connection_limits.limiter())
    }

    #[tokio::test]
    async fn the_oldest_that_has_not_logged_in_makes_room() {
        let peers = peers(100, 100, 3);
        let silent: Vec<_> = (0..3).map(|_| peers.arrive(peer(1)).unwrap()).collect();
        let logs_in = peers.arrive(peer(2)).unwrap();
        silent[0].closed().await;
        assert!(!silent[1].0.is_evicted());
        assert!(logs_in.keep());
        assert!(!silent[0].keep());
        assert_eq!(peers.counts(), (3, 2, 2));
        // The peer with the most connections loses one first.
        let other = peers.arrive(peer(3)).unwrap();
        let _more = peers.arrive(peer(1)).unwrap();
        silent[1].closed().await;
        assert!(!other.0.is_evicted() && !logs_in.0.is_evicted());
        drop((silent, other, logs_in));
        assert_eq!(peers.counts(), (1, 1, 1));
    }

    #[test]
    fn those_that_have_logged_in_keep_their_places() {
        let peers = peers(2, 2, 2);
        let seats: Vec<_> = (0..2).map(|_| peers.arrive(peer(1)).unwrap()).collect();
        assert!(seats.iter().all(ClientSlot::keep));
        assert_eq!(peers.arrive(peer(2)).unwrap_err(), Reason::Connections);
        drop(seats);
        assert!(peers.arrive(peer(2)).is_ok());
        assert_eq!(peers.counts(), (0, 0, 0));
    }

    #[test]
    fn connections_are_limited_per_peer() {
        let peers = peers(10, 2, 10);
        let seats: Vec<_> = (0..2).map(|_| peers.arrive(peer(1)).unwrap()).collect();
        assert!(seats[1].keep());
        // A silent connection is evicted for a new one.
        let third = peers.arrive(peer(1)).unwrap();
        assert!(!seats[0].keep() && third.keep());
        assert_eq!(peers.arrive(peer(1)).unwrap_err(), Reason::Peer);
        assert!(peers.arrive(peer(2)).is_ok());
    }

    #[test]
    fn users_with_a_quota_do_not_count_for_their_address() {
        let peers = peers(10, 2, 10);
        let log_in = |_| {
            let seat = peers.arrive(peer(1)).unwrap();
            assert!(seat.keep());
            seat.release_peer();
            seat
        };
        let seats: Vec<_> = (0..10).map(log_in).collect();
        assert_eq!(peers.arrive(peer(1)).unwrap_err(), Reason::Connections);
        drop(seats);
        assert_eq!(peers.counts(), (0, 0, 0));
    }
}
