//! Errors from setting up either side of a bus.

/// Failure to set up a side of the bus.
#[derive(Debug, thiserror::Error)]
pub enum EventsError {
    /// The name of the source or agent does not fit the topics.
    #[error(transparent)]
    Topics(#[from] muster_cloudevents::TopicError),
    /// The local API server failed to start.
    #[error("failed to start the store of works: {0}")]
    Store(#[from] muster_apiserver::BuildError),
    /// The local API server does not serve works.
    #[error("failed to start the store of works: {0}")]
    Mirror(#[from] muster_apiserver::MirrorError),
}
