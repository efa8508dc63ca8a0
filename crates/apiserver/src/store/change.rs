//! A write on its way through the store, and how it can fail.

use std::sync::Arc;

use tokio::sync::oneshot;

use super::Stored;

/// Why a write was refused.
#[derive(Debug, thiserror::Error)]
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

/// One write, as memory and mirror carry it out.
#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) resource: Arc<str>,
    pub(crate) previous: Option<Arc<Stored>>,
    pub(crate) object: Arc<Stored>,
    pub(crate) removed: bool,
}

impl Change {
    /// The key of the object in the table of objects.
    pub(super) fn row(&self) -> (&str, &str, &str) {
        let key = &self.object.key;
        (&self.resource, &key.namespace, &key.name)
    }
}

/// One write on its way to the disk.
pub(crate) struct Record {
    pub(crate) change: Change,
    pub(super) done: Option<oneshot::Sender<Result<(), String>>>,
}

impl Record {
    pub(super) fn new(change: Change) -> Self {
        Self { change, done: None }
    }
}
