//! Replaces `durable` in builds without the `file-store` feature.

use std::path::Path;
use std::sync::Arc;

use super::{Limits, OpenError, Store, Stored};

const UNSUPPORTED: &str = "this build lacks the Cargo feature \"file-store\"";

impl Store {
    pub(crate) fn durable(_: Limits, path: &Path) -> Result<Self, OpenError> {
        Err(OpenError::io(path, UNSUPPORTED))
    }
}

pub(crate) fn create<E: From<OpenError>>(
    path: &Path,
    _revision: u64,
    _objects: impl Iterator<Item = Result<(Arc<str>, Stored), E>>,
) -> Result<(), E> {
    Err(OpenError::io(path, UNSUPPORTED).into())
}
