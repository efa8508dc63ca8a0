//! The state of a bus connection.

use std::fmt;
use std::sync::Arc;

use jiff::Timestamp;
use muster_cloudevents::client::{ConnectionState, Lag};
use tokio::sync::watch;

/// The state of an agent's link to its hub.
#[derive(Debug, Clone)]
pub struct HubLink {
    /// The state of the broker connection.
    pub state: watch::Receiver<ConnectionState>,
    /// When a source first sent something on the current connection. Until then, a missing work may
    /// still exist.
    pub source_active: watch::Receiver<Option<Timestamp>>,
    /// Whether the local API is behind the hub, because specs were held up on their way.
    pub lag: Lag,
}

/// A view of a session's connection to a bus.
#[derive(Clone)]
pub struct EventLink {
    state: watch::Receiver<ConnectionState>,
    waiting: Arc<dyn Fn() -> usize + Send + Sync>,
}

impl fmt::Debug for EventLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EventLink")
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}

impl EventLink {
    pub(super) fn new(
        state: watch::Receiver<ConnectionState>,
        waiting: impl Fn() -> usize + Send + Sync + 'static,
    ) -> Self {
        Self {
            state,
            waiting: Arc::new(waiting),
        }
    }

    /// Follows the state of the broker connection.
    pub fn state(&self) -> watch::Receiver<ConnectionState> {
        self.state.clone()
    }

    /// Returns the number of works whose latest state is unsent.
    pub fn waiting(&self) -> usize {
        (self.waiting)()
    }
}
