//! Carries ManifestWorks over CloudEvents, transparently to controllers.
//!
//! ```text
//!  controllers ◄─► hub API ─watch─► HubWorks ◄─► SourceClient ◄─► bus ◄─► AgentClient ◄─► LocalWorks ◄─► agent
//!                     ▲─────status─────┘                                                    (a local API)
//! ```
//!
//! The hub stores works in its API. [`SourceSession`] publishes them and writes their status back.
//! An agent runs a local API server in which works look as they do on the hub, and [`AgentWorks`]
//! keeps it in sync.
//!
//! Each side has a session ([`SourceSession`], [`AgentSession`]): a state machine that owns the index
//! of works and the connection, and changes only by handling messages. Worker tasks do the I/O,
//! decoding and hashing. They can read the index, and send their results to the session. An actor
//! can drive a session, and so can a plain task: see [`SourceSession::run`] and [`AgentWorks::start`].

mod agent;
mod compact_hash;
mod copy_digest;
mod digest;
mod error;
mod link;
mod mailbox;
mod source;

pub use muster_cloudevents::client::{ConnectionState, Lag};

pub use agent::{AgentEvents, AgentMessage, AgentSession, AgentWorks, RECEIVED_LABEL};
pub use copy_digest::copy_digest;
pub use error::EventsError;
pub use link::{EventLink, HubLink};
pub use source::{
    AgentPresence, HubWorks, METRICS, SourceEvents, SourceMessage, SourceSession, Trust,
};
