//! The errors of a state file.

use std::path::{Path, PathBuf};

use muster_runtime::supervision::IoError;

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// A state file could not be opened, read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateFileError {
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: Cause },
    #[error(transparent)]
    Task(#[from] IoError),
}

impl StateFileError {
    pub(crate) fn file(path: &Path, source: impl Into<Cause>) -> Self {
        Self::File {
            path: path.to_owned(),
            source: source.into(),
        }
    }
}
