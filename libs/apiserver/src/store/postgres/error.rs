//! Failures of a PostgreSQL database.

use std::error::Error as _;
use std::path::PathBuf;
use std::time::Duration;

use tokio_postgres::error::SqlState;

/// A database cannot be used. No message contains a password.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PostgresError {
    /// The URL is malformed.
    #[error("invalid PostgreSQL URL: {0}")]
    Url(String),
    /// The password file or the CA file is unusable.
    #[error("failed to read {}: {why}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        why: String,
    },
    /// TLS could not be set up.
    #[error("failed to set up TLS: {0}")]
    Tls(#[from] rustls::Error),
    /// The connection failed, or the database rejected a statement.
    #[error("{}", describe(.0))]
    Client(#[from] tokio_postgres::Error),
    /// None of several hosts takes writes. The text has the error of each.
    #[error("{0}")]
    Hosts(String),
    /// The server has become a standby, or read-only.
    #[error("it has become read-only")]
    ReadOnly,
    /// A connection pooler does not keep sessions.
    #[error(
        "it is behind a pooler in transaction mode, such as PgBouncer; muster needs a session, so \
         use the database's own port or pool_mode=session"
    )]
    Pooler,
    /// The database is too slow, or cut off.
    #[error("no response within {0:?}")]
    Timeout(Duration),
    /// Another release has migrated the database.
    #[error(
        "its schema has version {found}, and this release needs {supported}; run the release that migrated it"
    )]
    Schema {
        /// The database's version.
        found: i32,
        /// This release's version.
        supported: i32,
    },
    /// The schema is out of date, and could not be migrated.
    #[error("failed to migrate its schema from version {found} to {supported}: {}", describe(.source))]
    Migration {
        /// The database's version; 0 if it has no tables.
        found: i32,
        /// This release's version.
        supported: i32,
        /// The cause.
        source: tokio_postgres::Error,
    },
    /// A row cannot be decrypted.
    #[error(transparent)]
    Key(#[from] crate::encryption::KeyError),
    /// A row does not hold an object.
    #[error("revision {revision}: {why}")]
    Damaged {
        /// The row's revision.
        revision: u64,
        /// The cause.
        why: String,
    },
    /// The database is empty, or holds another store than before.
    #[error(
        "it holds {}, and this hub has used the store {expected}; restore that one, or run \
         `muster store confirm` to go on with this database",
        found.as_ref().map_or_else(|| "no store".to_owned(), |id| format!("the store {id}"))
    )]
    OtherStore {
        /// The identity of the store that was used.
        expected: String,
        /// The identity of the store in the database.
        found: Option<String>,
    },
    /// A backup is only restored into an empty database.
    #[error("the database already has objects")]
    NotEmpty,
}

impl PostgresError {
    /// Returns whether the database answered with an error, so that the connection still works. One
    /// that has become read-only may have a successor, and its reads may be stale.
    pub(super) fn is_rejection(&self) -> bool {
        matches!(self, Self::Client(error) if error.code().is_some_and(|code| *code != SqlState::READ_ONLY_SQL_TRANSACTION))
    }
}

/// Leaves out the detail of a database's error, which can quote rows.
fn describe(error: &tokio_postgres::Error) -> String {
    match (error.as_db_error(), error.source()) {
        (Some(rejection), _) => rejection.message().to_owned(),
        (None, Some(source)) => format!("{error}: {source}"),
        (None, None) => error.to_string(),
    }
}
