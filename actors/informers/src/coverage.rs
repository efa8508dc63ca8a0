//! Whether a subscription is served by a watch, and if not, why.

use std::fmt;
use std::sync::Arc;

/// How a subscription is currently served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Coverage {
    /// A watch is about to open.
    Opening,
    /// A watch delivers its changes.
    Watched,
    /// No watch covers it, so the subscriber must poll.
    Polled(Unwatched),
}

/// Why there is no watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unwatched {
    /// All slots are taken. Carries the watch limit.
    Full(usize),
    /// The API server refuses the watch. Carries its message.
    Refused(Denial, Arc<str>),
    /// The watch keeps failing and is being retried. Carries the first error.
    Failing(Arc<str>),
}

/// Why the API server refuses a watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Denial {
    /// The agent lacks the permission.
    Forbidden,
    /// The type does not exist.
    NotServed,
    /// The type cannot be listed or watched.
    NotWatchable,
}

impl Denial {
    /// Classifies an HTTP status code. Returns `None` for transient errors.
    pub(crate) const fn from_code(code: u16) -> Option<Self> {
        match code {
            403 => Some(Self::Forbidden),
            404 => Some(Self::NotServed),
            405 => Some(Self::NotWatchable),
            _ => None,
        }
    }
}

/// Formats the reason as a condition message.
impl fmt::Display for Unwatched {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full(max) => write!(
                f,
                "polled instead of watched: all {max} watches of the agent (watch.max_watches) \
                 serve other objects"
            ),
            Self::Refused(_, error) => write!(f, "polled instead of watched: {error}"),
            Self::Failing(error) => {
                write!(f, "polled instead of watched: the watch fails: {error}")
            }
        }
    }
}
