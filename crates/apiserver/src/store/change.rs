//! Pending writes and write errors.

use std::sync::Arc;

use tokio::sync::oneshot;

use super::Stored;

/// Why a write was refused.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error("object already exists")]
    Exists,
    #[error("object does not exist")]
    Missing,
    #[error("object is at another revision")]
    Modified,
    #[error("write queue is full")]
    Busy,
    #[error("storage failed: {0}")]
    Failed(String),
}

/// One write, as applied to memory and disk.
#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) resource: Arc<str>,
    pub(crate) previous: Option<Arc<Stored>>,
    pub(crate) object: Arc<Stored>,
    pub(crate) removed: bool,
}

impl Change {
    /// Returns the object's database key.
    pub(super) fn row(&self) -> (&str, &str, &str) {
        let key = &self.object.key;
        (&self.resource, &key.namespace, &key.name)
    }
}

/// A write that is waiting for its commit.
pub(crate) struct Record {
    pub(crate) change: Change,
    pub(super) done: Option<oneshot::Sender<Result<(), WriteError>>>,
}

impl Record {
    pub(super) fn new(change: Change) -> Self {
        Self { change, done: None }
    }
}
