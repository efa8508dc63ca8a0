//! Errors from opening a database file.

use std::path::{Path, PathBuf};

/// The database file could not be opened. It was not modified.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The file is corrupt or not a database.
    #[error("failed to open storage {}: the file is damaged or not a database: {why}; move it away and restore a backup", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The database error.
        why: String,
    },
    /// The file belongs to another program, has a newer format, or needs another key.
    #[error("failed to open storage {}: {why}", path.display())]
    Foreign {
        /// The file.
        path: PathBuf,
        /// The mismatch.
        why: String,
    },
    /// The file is inaccessible.
    #[error("failed to open storage {}: {why}", path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        why: String,
    },
}

impl OpenError {
    pub(super) fn io(path: &Path, why: impl std::fmt::Display) -> Self {
        Self::Io {
            path: path.to_owned(),
            why: why.to_string(),
        }
    }

    pub(super) fn in_use(path: &Path) -> Self {
        Self::io(path, "another process has it open")
    }

    pub(super) fn damaged(path: &Path, why: impl std::fmt::Display) -> Self {
        Self::Damaged {
            path: path.to_owned(),
            why: why.to_string(),
        }
    }
}
