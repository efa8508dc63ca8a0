//! Client errors.

use crate::bus::PublishError;
use crate::{SendError, TopicError};

/// Something was not sent.
#[derive(Debug, thiserror::Error)]
pub enum ClientError<E: std::error::Error + 'static> {
    /// It cannot be put into a message.
    #[error(transparent)]
    Send(#[from] SendError<E>),
    /// There is no topic for it.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// It did not, or may not, get to the broker.
    #[error(transparent)]
    Publish(#[from] PublishError),
}

/// Why a source's store cannot provide a resource for sending.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The store is unavailable. The client retries.
    #[error(transparent)]
    Unavailable(Box<dyn std::error::Error + Send + Sync>),
    /// The resource is invalid. The client does not retry until it changes.
    #[error(transparent)]
    Invalid(Box<dyn std::error::Error + Send + Sync>),
}
