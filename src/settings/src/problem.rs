//! Settings errors.

use std::fmt;
use std::io;

use config::ConfigError;
use thiserror::Error;

/// All problems found, ordered by layer and line.
#[derive(Debug)]
pub struct SettingsError {
    /// The problems. Never empty.
    pub problems: Vec<Problem>,
}

impl fmt::Display for SettingsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.problems.as_slice() {
            [only] => write!(f, "bad settings: {only}"),
            problems => {
                write!(f, "bad settings, {} problems:", problems.len())?;
                problems
                    .iter()
                    .try_for_each(|problem| write!(f, "\n  {problem}"))
            }
        }
    }
}

// No `source`: the text above is complete, whatever the number of problems.
impl std::error::Error for SettingsError {}

impl From<Problem> for SettingsError {
    fn from(problem: Problem) -> Self {
        Self {
            problems: vec![problem],
        }
    }
}

/// One problem with the settings. `origin` is `<file>:<line>`, an environment variable or the
/// command line.
#[derive(Debug, Error)]
pub enum Problem {
    /// The file cannot be read.
    #[error("failed to read settings file {file}: {source}")]
    Unreadable {
        /// The file.
        file: String,
        /// The I/O error.
        #[source]
        source: io::Error,
    },

    /// The file is not TOML.
    #[error("{origin}: invalid TOML: {message}")]
    Syntax {
        /// The location of the error.
        origin: String,
        /// The TOML parser's message.
        message: String,
    },

    /// There is no such key or section.
    #[error("{origin}: unknown key {key}, the closest match is {nearest}")]
    UnknownKey {
        /// The origin of the setting.
        origin: String,
        /// The key with its section.
        key: String,
        /// The most similar valid key or section.
        nearest: String,
    },

    /// The value is invalid for its key.
    #[error("{origin}: {key} is {found}, expected {expected}")]
    InvalidValue {
        /// The origin of the setting.
        origin: String,
        /// The key with its section.
        key: String,
        /// The actual value.
        found: String,
        /// A description of the valid values.
        expected: String,
    },

    /// A cluster or sink has a missing or duplicate name, or inconsistent keys.
    #[error("{origin}: {entry} {message}")]
    Entry {
        /// The origin of the setting.
        origin: String,
        /// The entry's position in the list, and its name if it has one.
        entry: String,
        /// The error message.
        message: String,
    },

    /// The value is valid by itself but conflicts with another setting.
    #[error("{origin}: {key} is {found}, which {rule}")]
    Conflict {
        /// The origin of this key or, if it is unset, of the conflicting one.
        origin: String,
        /// The key with its section.
        key: &'static str,
        /// The value in effect, wherever it was set.
        found: String,
        /// The violated constraint.
        rule: String,
    },

    /// The value is well-formed but unusable, such as the path of a missing or invalid file.
    #[error("{}{message}", origin.as_ref().map(|origin| format!("{origin}: ")).unwrap_or_default())]
    Unusable {
        /// The origin of the setting, if known.
        origin: Option<String>,
        /// The error message, including the key.
        message: String,
    },

    /// A flag has an invalid value.
    #[error("{flag}: {message}")]
    Flag {
        /// The flag with its dashes.
        flag: String,
        /// The error message.
        message: String,
    },

    /// The layers cannot be merged. This happens only if the checks and the types disagree.
    #[error("failed to merge the settings: {source}")]
    Merged {
        /// The underlying error.
        #[source]
        source: ConfigError,
    },
}

/// A conflict between settings, before their origins are looked up.
#[derive(Debug)]
pub(super) struct Conflict {
    /// The key with its section.
    pub(super) key: &'static str,
    /// The value in effect.
    pub(super) found: String,
    /// The violated constraint.
    pub(super) rule: String,
    /// The other keys involved.
    pub(super) others: &'static [&'static str],
}
