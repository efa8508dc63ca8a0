//! Where a hub keeps its objects and its works: `hub.store`, `[works]`, `[postgres]` and
//! `[encryption]`.

use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;

use super::duration;

/// A place for objects.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(from = "String")]
pub enum Store {
    /// The hub's API. Only works can be there.
    Hub,
    /// A file in `hub.data_dir`, or memory without one.
    Embedded,
    /// The PostgreSQL database at this URL.
    Postgres(String),
}

impl From<String> for Store {
    fn from(text: String) -> Self {
        match &*text {
            "hub" => Self::Hub,
            "embedded" => Self::Embedded,
            _ => Self::Postgres(text),
        }
    }
}

/// The works of a hub.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Works {
    /// Where a hub on Kubernetes keeps them.
    pub store: Store,
}

/// How to reach the database that a store names.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Postgres {
    /// File that contains the password.
    pub password_file: Option<PathBuf>,
    /// The CAs that verify the server, instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// How long the database may take to answer.
    #[serde(deserialize_with = "duration::deserialize")]
    pub timeout: Duration,
    /// How long the database keeps replaced versions of objects.
    #[serde(deserialize_with = "duration::deserialize")]
    pub history: Duration,
}

/// Encryption of the stores of a hub and of agents.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
pub struct Encryption {
    /// The file with the keys.
    pub key_file: Option<PathBuf>,
}
