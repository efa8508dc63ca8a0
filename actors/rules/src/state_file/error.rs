//! The errors of a state file.

use std::io;
use std::path::{Path, PathBuf};

use muster_runtime::supervision::IoError;

type Cause = Box<dyn std::error::Error + Send + Sync>;

/// A state file could not be opened, read or written.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateFileError {
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{}: {source}", path.display())]
    Database { path: PathBuf, source: Cause },
    #[error(transparent)]
    Task(#[from] IoError),
}

impl StateFileError {
    pub(crate) fn io(path: &Path, source: io::Error) -> Self {
        Self::Io {
            path: path.to_owned(),
            source,
        }
    }

    pub(super) fn database(path: &Path, source: impl Into<Cause>) -> Self {
        Self::Database {
            path: path.to_owned(),
            source: source.into(),
        }
    }
}
