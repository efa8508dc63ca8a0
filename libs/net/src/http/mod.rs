//! An HTTP/1 and HTTP/2 server with connection limits and timeouts.
//!
//! The handshake, the first request and the pauses between requests each have a timeout. At a
//! connection limit, a new connection replaces the one that has been idle longest, anonymous ones
//! first. Holding connections open therefore locks nobody out. After a login, a connection counts
//! for its user instead of its address.

mod activity;
mod connections;
mod eviction;
mod limits;
mod route;

pub use connections::{ConnectionCounts, Connections, Visitor};
pub use limits::ConnectionLimits;
pub use route::{Route, Target};
