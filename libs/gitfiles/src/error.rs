//! Errors, grouped by how the caller can respond.

use std::path::PathBuf;

use muster_workqueue::Retry;

use crate::path::{FilePath, PathError};

/// A call on a branch failed. The remote has none of its changes, or all of them if only the reply
/// was lost. The next call finds out which.
#[derive(Debug, thiserror::Error)]
#[error("branch {branch} of {url}: {kind}")]
pub struct GitError {
    /// The repository as configured, without any credentials.
    pub url: String,
    /// The branch as configured.
    pub branch: String,
    /// The cause.
    #[source]
    pub kind: GitErrorKind,
}

impl GitError {
    /// Returns whether the same call may succeed later without intervention.
    pub const fn retry(&self) -> Retry {
        match self.kind {
            GitErrorKind::HostNotReachable { .. }
            | GitErrorKind::Broken { .. }
            | GitErrorKind::ServerError { .. }
            | GitErrorKind::UnknownCommits { .. }
            | GitErrorKind::BranchVanished
            | GitErrorKind::Folder { .. } => Retry::Backoff,
            _ => Retry::Never,
        }
    }
}

/// The cause of a [`GitError`].
#[derive(Debug, thiserror::Error)]
pub enum GitErrorKind {
    /// A setting is invalid.
    #[error("{field} cannot be used: {reason}")]
    Setting {
        /// The field of [`crate::Config`].
        field: &'static str,
        /// Why it is invalid. Never contains a password.
        reason: String,
    },
    /// A path is invalid.
    #[error(transparent)]
    Path(#[from] PathError),
    /// The base folder overlaps that of another writer in this process.
    #[error("the base folder {base:?} overlaps with {other:?}, which another writer has")]
    Overlap {
        /// The requested folder. Empty for the whole repository.
        base: String,
        /// The other writer's folder.
        other: String,
    },
    /// The cache folder is unusable.
    #[error("the working folder {path} cannot be used: {source}")]
    Folder {
        /// The folder or file.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// Another process or writer has locked the cache folder.
    #[error("the working folder {path} is in use by another writer")]
    FolderInUse {
        /// The folder.
        path: PathBuf,
    },
    /// The connection could not be established.
    #[error("the host cannot be reached: {reason}")]
    HostNotReachable {
        /// The network error.
        reason: String,
    },
    /// The connection closed or timed out during an exchange.
    #[error("the connection broke: {reason}")]
    Broken {
        /// The network error.
        reason: String,
    },
    /// The credentials are missing, wrong or lack permission.
    #[error("authentication failed: {reason}")]
    AuthenticationFailed {
        /// The server's response.
        reason: String,
    },
    /// The repository does not exist or is hidden from these credentials.
    #[error("not a repository: {reason}")]
    NotARepository {
        /// What was found instead.
        reason: String,
    },
    /// The repository or server uses an unsupported feature.
    #[error("not supported: {what}")]
    Unsupported {
        /// The feature.
        what: String,
    },
    /// The server reported an internal error.
    #[error("the server answered {status}")]
    ServerError {
        /// The HTTP status code.
        status: u16,
    },
    /// The server violated Git's protocol.
    #[error("unexpected response from the server: {reason}")]
    Protocol {
        /// The violation.
        reason: String,
    },
    /// The repository or its cache has missing or corrupt objects.
    #[error("damaged objects: {reason}")]
    Damaged {
        /// What is missing or broken.
        reason: String,
    },
    /// Something is larger than [`crate::Limits`] allow.
    #[error("{what} is larger than {limit} bytes")]
    TooLarge {
        /// The oversized item.
        what: &'static str,
        /// The limit, in bytes.
        limit: u64,
    },
    /// A path or one of its parents is occupied by an entry of another type.
    #[error("{path} cannot be written: {by} is in the way")]
    Occupied {
        /// The path, with the base folder.
        path: FilePath,
        /// The type of the existing entry.
        by: &'static str,
    },
    /// The branch is checked out in a work tree, which a push would make inconsistent.
    #[error(
        "the branch is checked out in this repository; use a bare one, or check out another there"
    )]
    CheckedOut,
    /// The branch was deleted since the last call. The caller must resend all its files, and the
    /// next call recreates the branch.
    #[error("the branch vanished from the remote")]
    BranchVanished,
    /// Every attempt conflicted with another push.
    #[error("the remote has unknown commits after {tries} attempts")]
    UnknownCommits {
        /// The number of attempts.
        tries: u32,
    },
    /// The server rejected the push without a conflict, for example by a hook or branch protection.
    #[error("the server refuses the push: {reason}")]
    Refused {
        /// The server's reason.
        reason: String,
    },
}

/// For modules that know neither url nor branch.
pub(crate) type Result<T, E = GitErrorKind> = std::result::Result<T, E>;
