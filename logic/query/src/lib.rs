//! Live queries: a user asks many clusters for objects or a log, through the hub.
//!
//! ```text
//! user ──FleetQuery.spec──► hub ──one carrier per cluster──► agent ──get, list──► spoke API
//!      ◄─.status, in batches─┘  ◄──────the carrier's status────┘
//! ```
//!
//! What hub and agent exchange is in [`muster_contract::query`]. Nothing here does I/O.
//! `docs/adr/0039-live-queries.md` has the reasons.

mod fanout;
pub mod fleet_query;
pub mod kept;
pub mod kinds;
pub mod pods;
pub mod relay;

pub use fanout::Fanout;
