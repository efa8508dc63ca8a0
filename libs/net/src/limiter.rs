//! Limits the connections of one port, in total and per peer.
//!
//! Anyone can open connections and stay silent. If a full port refused every new connection, that
//! would lock real clients out, so the limiter first asks its policy for a connection to evict.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio_util::sync::CancellationToken;

use crate::peer::network;

/// Identifies a connection within its [`Limiter`]. Older connections sort first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId {
    number: u64,
    peer: IpAddr,
}

impl ConnectionId {
    /// The [`network`] of the remote address.
    pub fn peer(self) -> IpAddr {
        self.peer
    }
}

/// Chooses the connection to close when a limit is reached.
///
/// The methods run under the limiter's lock and must not call back into it.
pub trait EvictionPolicy {
    /// Per-connection state, available through [`Slot::state`].
    type State: std::fmt::Debug;

    /// Whether loopback addresses are exempt from the per-peer limit.
    const EXEMPT_LOOPBACK: bool = false;

    /// Registers a new connection.
    fn insert(&mut self, id: ConnectionId) -> Self::State;

    /// Forgets a connection that has ended or was evicted.
    fn remove(&mut self, id: ConnectionId);

    /// Picks a connection of `peer`, or of any peer if `None`. The limiter always evicts it.
    fn pick_victim(&mut self, peer: Option<IpAddr>) -> Option<ConnectionId>;

    /// Whether the policy has reached a limit of its own, which then acts like the total limit.
    fn is_full(&self) -> bool {
        false
    }
}

/// A limit is reached and no connection can be evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    /// The total limit.
    #[error("too many connections")]
    Total,
    /// The per-peer limit.
    #[error("too many connections from this peer")]
    PerPeer,
}

/// Hands out one [`Slot`] per connection.
#[derive(Debug)]
pub struct Limiter<P> {
    total: usize,
    per_peer: usize,
    table: Mutex<Table<P>>,
}

impl<P: EvictionPolicy> Limiter<P> {
    /// Creates a limiter with no connections.
    pub fn new(total: usize, per_peer: usize, policy: P) -> Arc<Self> {
        let table = Mutex::new(Table {
            next: 0,
            open: HashMap::new(),
            peers: HashMap::new(),
            policy,
        });
        Arc::new(Self {
            total,
            per_peer,
            table,
        })
    }

    /// Admits a connection from `address`, evicting another if necessary.
    ///
    /// # Errors
    ///
    /// Fails if a limit is reached and the policy picks no victim.
    pub fn admit(self: &Arc<Self>, address: IpAddr) -> Result<Slot<P>, LimitError> {
        let peer = network(address);
        let mut table = self.lock();
        let exempt = P::EXEMPT_LOOPBACK && peer.is_loopback();
        let from_peer = table.peers.get(&peer).copied().unwrap_or_default();
        if from_peer >= self.per_peer && !exempt && !table.evict(Some(peer)) {
            return Err(LimitError::PerPeer);
        }
        let full = table.open.len() >= self.total || table.policy.is_full();
        if full && !table.evict(None) {
            return Err(LimitError::Total);
        }
        let id = ConnectionId {
            number: table.next,
            peer,
        };
        let evicted = CancellationToken::new();
        table.next += 1;
        let open = Open {
            evicted: evicted.clone(),
            counts_for_peer: true,
        };
        table.open.insert(id, open);
        *table.peers.entry(peer).or_default() += 1;
        Ok(Slot {
            limiter: Arc::clone(self),
            id,
            evicted,
            state: table.policy.insert(id),
        })
    }

    /// Evicts one connection regardless of the limits, if the policy picks one.
    pub fn evict(&self) {
        self.lock().evict(None);
    }

    /// The number of slots in use.
    pub fn connections(&self) -> usize {
        self.lock().open.len()
    }

    /// The number of peers with a slot that counts against their limit.
    pub fn peers(&self) -> usize {
        self.lock().peers.len()
    }

    /// Evicts the connection that `pick` returns. Returns whether there was one.
    #[cfg(feature = "http")]
    pub(crate) fn evict_picked(&self, pick: impl FnOnce(&mut P) -> Option<ConnectionId>) -> bool {
        let mut table = self.lock();
        let evicted = pick(&mut table.policy).and_then(|id| table.remove(id));
        evicted.inspect(CancellationToken::cancel).is_some()
    }

    /// Calls `f` with the policy, under the limiter's lock.
    pub fn with_policy<T>(&self, f: impl FnOnce(&mut P) -> T) -> T {
        f(&mut self.lock().policy)
    }

    fn lock(&self) -> MutexGuard<'_, Table<P>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Debug)]
struct Open {
    evicted: CancellationToken,
    counts_for_peer: bool,
}

#[derive(Debug)]
struct Table<P> {
    next: u64,
    open: HashMap<ConnectionId, Open>,
    peers: HashMap<IpAddr, usize>,
    policy: P,
}

impl<P: EvictionPolicy> Table<P> {
    /// Frees the victim's slot at once, although its task takes a moment to close the socket.
    fn evict(&mut self, peer: Option<IpAddr>) -> bool {
        let Some(evicted) = self.policy.pick_victim(peer).and_then(|id| self.remove(id)) else {
            return false;
        };
        evicted.cancel();
        true
    }

    fn remove(&mut self, id: ConnectionId) -> Option<CancellationToken> {
        self.release_peer(id);
        let open = self.open.remove(&id)?;
        self.policy.remove(id);
        Some(open.evicted)
    }

    fn release_peer(&mut self, id: ConnectionId) {
        let open = self.open.get_mut(&id);
        if open.is_some_and(|open| std::mem::take(&mut open.counts_for_peer))
            && let Some(count) = self.peers.get_mut(&id.peer)
        {
            *count -= 1;
            if *count == 0 {
                self.peers.remove(&id.peer);
            }
        }
    }
}

/// Counts one connection against the limits until it is dropped or evicted.
#[derive(Debug)]
pub struct Slot<P: EvictionPolicy> {
    limiter: Arc<Limiter<P>>,
    id: ConnectionId,
    evicted: CancellationToken,
    state: P::State,
}

impl<P: EvictionPolicy> Slot<P> {
    /// The state that the policy created for this connection.
    pub fn state(&self) -> &P::State {
        &self.state
    }

    /// Calls `f` with the policy and this connection's id, under the limiter's lock.
    pub fn with_policy<T>(&self, f: impl FnOnce(&mut P, ConnectionId) -> T) -> T {
        self.limiter.with_policy(|policy| f(policy, self.id))
    }

    /// Stops counting the connection against its peer's limit. Call it once the client has logged in
    /// and a limit of its user applies, because a whole fleet can share one address. The policy must
    /// then no longer pick it for that peer.
    pub fn release_peer(&self) {
        self.limiter.lock().release_peer(self.id);
    }

    #[cfg(feature = "http")]
    pub(crate) fn limiter(&self) -> &Limiter<P> {
        &self.limiter
    }

    /// Completes on eviction. The holder must then close the connection.
    pub async fn evicted(&self) {
        self.evicted.cancelled().await;
    }

    /// Whether the connection has been evicted.
    pub fn is_evicted(&self) -> bool {
        self.evicted.is_cancelled()
    }
}

impl<P: EvictionPolicy> Drop for Slot<P> {
    fn drop(&mut self) {
        self.limiter.lock().remove(self.id);
    }
}
