//! Source and agent clients for any resource type.
//!
//! Both subscribe, store incoming events and send local changes. They resync periodically and after
//! each subscription. Pending changes are a set of UIDs, not a queue of events: a resource is read
//! when it is sent, and stays in the set until the broker accepts it. A broker outage therefore
//! neither loses changes nor builds up a backlog.
//!
//! The application provides storage: see [`SourceStore`] and [`AgentStore`].
//!
//! `examples/greetings.rs` shows both sides with a custom resource type.

mod agent;
mod backlog;
mod burst;
mod connection;
mod connection_state;
mod digests;
mod drop_log;
mod error;
mod lag;
mod metrics;
mod options;
mod orphans;
mod outbox;
mod repeats;
mod retries;
mod side;
mod source;

pub use agent::{AgentClient, AgentEntry, AgentStore, Hashed, SpecOutcome};
pub use connection::Subscription;
pub use connection_state::ConnectionState;
pub use error::{ClientError, ReadError, WriteError};
pub use lag::{Lag, LateSpec};
pub use metrics::METRICS;
pub use options::ClientOptions;
pub use source::{SourceClient, SourceEntry, SourceStore, StatusOutcome};
