//! Errors from setting up either side of a bus.

/// Why works cannot travel as events.
#[derive(Debug, thiserror::Error)]
pub enum EventsError {
    /// The source or the agent has a name, or topics, that do not go together.
    #[error(transparent)]
    Topics(#[from] muster_cloudevents::TopicError),
    /// The API server for the agent's works does not start.
    #[error("failed to start the store of works: {0}")]
    Store(#[from] muster_apiserver::BuildError),
    /// The API server for the agent's works does not have them.
    #[error("failed to start the store of works: {0}")]
    Mirror(#[from] muster_apiserver::MirrorError),
}
