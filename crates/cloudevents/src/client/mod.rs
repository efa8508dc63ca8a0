//! Clients for sources and agents of any resource.
//!
//! Both do the same on a bus: subscribe, ask for what they have missed (after each subscription and
//! now and then), take what comes, and send what has changed. What has changed is not a queue of
//! events but a set of uids: each is sent as it is when its turn comes, and stays in the set until
//! the broker has it. So nothing is lost while a broker is away, and nothing piles up.
//!
//! What they have is their owner's to keep: see [`SourceStore`] and [`AgentStore`].
//!
//! `examples/greetings.rs` has both sides for a resource of its own.

mod agent;
mod burst;
mod connection;
mod connection_state;
mod drop_log;
mod error;
mod metrics;
mod options;
mod outbox;
mod retries;
mod side;
mod source;

pub use agent::{AgentClient, AgentStore, Held, Taken};
pub use connection::Subscription;
pub use connection_state::ConnectionState;
pub use error::{ClientError, ReadError, WriteError};
pub use metrics::METRICS;
pub use options::ClientOptions;
pub use source::{Known, SourceClient, SourceStore, TakenStatus};
