//! The inputs that settings are read from: a file, the environment and flags.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

pub(super) const VARIABLE_PREFIX: &str = "MUSTER";
pub(super) const SEPARATOR: &str = "__";

/// Returns whether an environment variable is a setting.
fn is_variable(name: &str) -> bool {
    let prefix = format!("{VARIABLE_PREFIX}{SEPARATOR}");
    name.get(..prefix.len())
        .is_some_and(|head| head.eq_ignore_ascii_case(&prefix))
}

/// The inputs that override the built-in defaults.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    pub(super) file: Option<PathBuf>,
    pub(super) environment: BTreeMap<String, String>,
    pub(super) flags: Vec<Flag>,
    /// The limit that the default memory budgets must fit into, in bytes.
    pub(super) memory_limit: Option<u64>,
    /// The connections that the default limits must fit.
    pub(super) connection_capacity: Option<u64>,
}

/// A setting from the command line.
#[derive(Debug, Clone)]
pub(super) struct Flag {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) origin: String,
}

impl Sources {
    /// Uses the process environment and the file named by `--config` or else `MUSTER_CONFIG`.
    pub fn from_process(config: Option<PathBuf>) -> Self {
        let file = config.or_else(|| std::env::var_os("MUSTER_CONFIG").map(PathBuf::from));
        let mut sources = Self::default().with_environment(std::env::vars_os());
        sources.memory_limit = crate::machine::memory_limit();
        sources.connection_capacity = Some(crate::machine::connection_capacity());
        match file {
            Some(file) => sources.with_file(file),
            None => sources,
        }
    }

    /// Sets the TOML file to read.
    #[must_use]
    pub fn with_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.file = Some(file.into());
        self
    }

    /// Adds the variables that start with `MUSTER__` and ignores the rest.
    #[must_use]
    pub fn with_environment<K: Into<OsString>, V: Into<OsString>>(
        mut self,
        variables: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        for (name, value) in variables {
            let name = name.into().to_string_lossy().into_owned();
            if is_variable(&name) {
                // A non-Unicode value either fails its key's check or is harmless.
                self.environment
                    .insert(name, value.into().to_string_lossy().into_owned());
            }
        }
        self
    }

    /// Sets `section.key`, overriding all other layers.
    #[must_use]
    pub fn with_flag(self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.with_named_flag(key, value, "command line")
    }

    /// Sets a key like [`Sources::with_flag`]. Errors name `origin` as the flag.
    #[must_use]
    pub fn with_named_flag(
        mut self,
        key: impl Into<String>,
        value: impl Into<String>,
        origin: impl Into<String>,
    ) -> Self {
        self.flags.push(Flag {
            key: key.into(),
            value: value.into(),
            origin: origin.into(),
        });
        self
    }

    /// Returns the settings file, if any.
    pub fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }
}
