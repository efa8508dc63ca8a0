//! Replaces `database` in builds without the `file-store` feature.

use std::collections::HashMap;
use std::path::Path;

use muster_watchrules::rule_events::{ObjectKey, State};

use super::error::StateFileError;

#[derive(Debug)]
pub(super) enum Database {}

#[derive(Debug, thiserror::Error)]
#[error("this build lacks the Cargo feature \"file-store\"")]
pub(super) struct Error;

pub(super) fn open(path: &Path) -> Result<Database, StateFileError> {
    Err(StateFileError::file(path, Error))
}

pub(super) fn read(database: &Database) -> Result<HashMap<ObjectKey, State>, Error> {
    match *database {}
}

pub(super) fn write(database: &Database, _records: impl Iterator) -> Result<(), Error> {
    match *database {}
}
