//! The state of a client's connection.

use jiff::Timestamp;

/// The state of a client's connection to its broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConnectionState {
    /// The first connection attempt is in progress.
    Connecting,
    /// The client is subscribed.
    Subscribed,
    /// The client is subscribed, but its resync request was refused, most likely because it has the
    /// wrong identity. On brokers that accept every subscription, this is the only symptom.
    Refused {
        /// The cause.
        reason: String,
        /// Time of the first refusal.
        since: Timestamp,
    },
    /// The client is disconnected.
    Lost {
        /// The cause.
        reason: String,
        /// Start of the outage.
        since: Timestamp,
    },
}
