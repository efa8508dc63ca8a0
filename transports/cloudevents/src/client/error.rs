//! Client errors.

use muster_workqueue::Retry;

use crate::bus::PublishError;
use crate::{SendError, TopicError};

/// A client failed to send a message.
#[derive(Debug, thiserror::Error)]
pub enum ClientError<E: std::error::Error + 'static> {
    /// The resource cannot be converted to a message.
    #[error(transparent)]
    Send(#[from] SendError<E>),
    /// The message has no valid topic.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// The broker did not confirm the message.
    #[error(transparent)]
    Publish(#[from] PublishError),
}

/// A store failed to provide a resource for sending.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The store is unavailable. The client retries.
    #[error(transparent)]
    Unavailable(Box<dyn std::error::Error + Send + Sync>),
    /// The resource is invalid. The client does not retry until it changes.
    #[error(transparent)]
    Invalid(Box<dyn std::error::Error + Send + Sync>),
}

impl ReadError {
    /// Returns when to read the resource again.
    pub const fn retry(&self) -> Retry {
        match self {
            Self::Unavailable(_) => Retry::Backoff,
            Self::Invalid(_) => Retry::Never,
        }
    }
}

/// A store failed to save a received spec or status. The client requests a resync.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct WriteError(Box<dyn std::error::Error + Send + Sync>);

impl WriteError {
    /// Wraps the store's own error.
    pub fn new(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> Self {
        Self(error.into())
    }
}

/// A resync request could not be sent.
#[derive(Debug, thiserror::Error)]
pub(super) enum ResyncError {
    #[error(transparent)]
    Topic(#[from] TopicError),
    #[error(transparent)]
    Publish(#[from] PublishError),
}
