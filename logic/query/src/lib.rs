//! Live queries: a user asks many clusters for objects or a log, through the hub.
//!
//! ```text
//! user ──FleetQuery.spec──► hub ──one carrier per cluster──► agent ──get, list──► spoke API
//!      ◄─.status, in batches─┘  ◄──────the carrier's status────┘
//! ```
//!
//! A [carrier] is a short-lived work, so it takes whichever transport its cluster uses. Nothing here
//! does I/O. `docs/adr/0039-live-queries.md` has the reasons.

mod answer;
pub mod carrier;
mod fanout;
pub mod fleet_query;
pub mod kept;
pub mod kinds;
pub mod pods;
mod question;
pub mod relay;

pub use answer::{Answer, Column, Content, MAX_CONTENT_BYTES, Row, State, UnpackError};
pub use fanout::{Fanout, HEARTBEAT};
pub use question::{Form, InvalidQuestion, Log, MAX_LOG_LINES, Question};
