//! The state of a client's connection.

use jiff::Timestamp;

/// Whether a client hears what is for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConnectionState {
    /// It has not yet, since it began.
    Connecting,
    /// It does.
    Subscribed,
    /// It is subscribed, and may not ask for what it has missed: most likely it is taken for
    /// somebody else. Brokers that refuse no subscription show that by this alone.
    Refused {
        /// Why.
        reason: String,
        /// Since when.
        since: Timestamp,
    },
    /// It does not any more.
    Lost {
        /// Why.
        reason: String,
        /// Since when.
        since: Timestamp,
    },
}
