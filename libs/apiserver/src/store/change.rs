//! Pending writes and write errors.

use std::fmt;
use std::sync::Arc;

use tokio::sync::oneshot;

use super::stored::{ObjectKey, Stored};

/// Why a write was refused.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error("object already exists")]
    Exists,
    #[error("object does not exist")]
    Missing,
    #[error("object is at another revision")]
    Modified,
    #[error("namespace is being deleted")]
    NamespaceTerminating,
    #[error("the memory budget for objects ({0} bytes) is used up; delete objects or raise it")]
    Full(usize),
    #[error("the storage is busy with other writes")]
    Busy,
    #[error("storage failed: {0}")]
    Failed(String),
    /// The write may still take effect.
    #[error("the storage is unavailable: {0}")]
    Unavailable(String),
}

/// The precondition of a write.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Expect {
    /// No object of that name.
    Absent,
    /// Like `Absent`, and the namespace exists and is not being deleted.
    AbsentInActiveNamespace,
    /// The object at exactly this revision.
    Revision(u64),
}

/// Identifies an object among those of all resources.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ObjectId {
    pub(crate) resource: Arc<str>,
    pub(crate) key: ObjectKey,
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (resource, ObjectKey { namespace, name }) = (&self.resource, &self.key);
        write!(f, "{resource} {namespace}/{name}")
    }
}

/// A write that has no revision yet.
pub(super) struct Write {
    pub(super) id: ObjectId,
    pub(super) expect: Expect,
    /// The object without a resource version; for a removal, its last state.
    pub(super) draft: Stored,
    pub(super) removed: bool,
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
    pub(super) fn id(&self) -> ObjectId {
        ObjectId {
            resource: self.resource.clone(),
            key: self.object.key.clone(),
        }
    }

    /// Returns the object, unless the change removes it.
    pub(super) fn stored(&self) -> Option<&Arc<Stored>> {
        (!self.removed).then_some(&self.object)
    }
}

/// Receives the outcome of a commit.
pub(super) type Reply = oneshot::Sender<Result<(), WriteError>>;

/// A write that is waiting for its commit.
pub(super) type Record = (Change, Reply);
