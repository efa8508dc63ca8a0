//! Replaces `durable` in builds without the `file-store` feature.

use std::path::Path;
use std::sync::Arc;

use super::cache::{Cache, Limits};
use super::driver::Driver;
use super::open_error::OpenError;
use super::stored::Stored;
use crate::encryption::Keyring;

const UNSUPPORTED: &str = "this build lacks the Cargo feature \"file-store\"";

pub(super) fn start(
    _: Limits,
    path: &Path,
    _: &Keyring,
) -> Result<(Arc<Cache>, Box<dyn Driver>), OpenError> {
    Err(OpenError::io(path, UNSUPPORTED))
}

pub(crate) fn create<E: From<OpenError>>(
    path: &Path,
    _revision: u64,
    _keys: &Keyring,
    _objects: impl Iterator<Item = Result<(Arc<str>, Stored), E>>,
) -> Result<(), E> {
    Err(OpenError::io(path, UNSUPPORTED).into())
}

pub(crate) const fn is_in_use(_: &Path) -> bool {
    false
}
