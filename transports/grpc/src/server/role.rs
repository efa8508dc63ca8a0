//! The roles of the hubs that share a store.

use std::net::SocketAddr;

use tokio_util::sync::CancellationToken;

/// The part that a hub plays among those that share a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// It serves its connections.
    Leader,
    /// It relays them to the leader at this address.
    Relay(SocketAddr),
    /// It knows no leader, and answers `UNAVAILABLE`.
    Standby,
}

/// A role, and the token that closes the connections that were accepted in it.
#[derive(Debug, Clone)]
pub(super) struct Term {
    pub(super) role: Role,
    pub(super) ended: CancellationToken,
}
