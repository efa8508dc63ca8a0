//! The interface between the store and the databases that persist it.

use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::sync::watch;

use super::cache::State;
use super::change::{Write, WriteError};
use super::stored::Stored;

/// The outcome of a write. Dropping it does not cancel the write. [`WriteError::Busy`] means that
/// another server was in its way, and that the cache has caught up with that.
pub(super) type Commit = BoxFuture<'static, Result<Arc<Stored>, WriteError>>;

/// A database. It gives writes their revisions, and publishes them to the cache in that order once
/// they are durable.
pub(super) trait Driver: Send + Sync {
    /// Queues a write without waiting. Unless that fails, the driver has to
    /// [settle](State::settle) the write before it reports the outcome.
    fn submit(&self, state: &mut State, write: Write) -> Result<Commit, WriteError>;

    /// Waits until the cache has every write that another process has acknowledged.
    fn catch_up(&self) -> BoxFuture<'_, Result<(), WriteError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Watches the error for which writes are being rejected.
    fn failure(&self) -> watch::Receiver<Option<String>>;

    /// Refuses further writes, and waits until the queued ones have their outcome.
    fn close(&self) -> BoxFuture<'_, ()>;
}
