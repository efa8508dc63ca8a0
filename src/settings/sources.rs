//! The inputs that settings are read from: a file, the environment and flags.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

pub(super) const VARIABLE_PREFIX: &str = "MUSTER";
pub(super) const SEPARATOR: &str = "__";

/// Whether an environment variable is a setting.
fn is_variable(name: &str) -> bool {
    let prefix = format!("{VARIABLE_PREFIX}{SEPARATOR}");
    name.get(..prefix.len())
        .is_some_and(|head| head.eq_ignore_ascii_case(&prefix))
}

/// Where settings come from, besides the built-in defaults.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    pub(super) file: Option<PathBuf>,
    pub(super) environment: BTreeMap<String, String>,
    pub(super) flags: Vec<Flag>,
}

/// A setting from the command line.
#[derive(Debug, Clone)]
pub(super) struct Flag {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) origin: String,
}

impl Sources {
    /// The file named by `--config`, else by `MUSTER_CONFIG`, and the environment of the process.
    pub fn of_process(config: Option<PathBuf>) -> Self {
        let file = config.or_else(|| std::env::var_os("MUSTER_CONFIG").map(PathBuf::from));
        let sources = Self::default().with_environment(std::env::vars_os());
        match file {
            Some(file) => sources.with_file(file),
            None => sources,
        }
    }

    /// Reads a TOML file.
    #[must_use]
    pub fn with_file(mut self, file: impl Into<PathBuf>) -> Self {
        self.file = Some(file.into());
        self
    }

    /// Reads variables that begin with `MUSTER__`; others are left out.
    #[must_use]
    pub fn with_environment<K: Into<OsString>, V: Into<OsString>>(
        mut self,
        variables: impl IntoIterator<Item = (K, V)>,
    ) -> Self {
        for (name, value) in variables {
            let name = name.into().to_string_lossy().into_owned();
            if is_variable(&name) {
                // A value that is not Unicode is refused by the check of its key, or harmless.
                self.environment
                    .insert(name, value.into().to_string_lossy().into_owned());
            }
        }
        self
    }

    /// Sets a key, named with its section, over all other layers.
    #[must_use]
    pub fn with_flag(self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.with_named_flag(key, value, "command line")
    }

    /// [`Sources::with_flag`] for a flag with a name of its own, which problems then tell.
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

    /// The file that is read, if any.
    pub fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }
}
