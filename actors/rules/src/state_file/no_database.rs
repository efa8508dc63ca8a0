//! Replaces `database` in builds without the `file-store` feature.

use std::path::Path;

use super::{Delivered, StateFileError};

#[derive(Debug)]
pub(super) enum Database {}

#[derive(Debug, thiserror::Error)]
#[error("this build lacks the Cargo feature \"file-store\"")]
pub(crate) struct Error;

pub(super) fn open(path: &Path) -> Result<Database, StateFileError> {
    Err(StateFileError::database(path, Error))
}

pub(super) fn read(database: &Database) -> Result<Delivered, Error> {
    match *database {}
}

pub(super) fn write(database: &Database, _records: impl Iterator) -> Result<(), Error> {
    match *database {}
}
