//! What the files of a tree say about one application.

use std::path::{Path, PathBuf};

use muster_ctl::error::CommandError;
use muster_ctl::input::APPLICATION_FILE;
use muster_ctl::names::set_name;
use muster_fleet::replicaset::qualified;

use super::errors::in_folder;
use super::file::Entries;
use super::founders::Founders;
use super::keys::Keys;
use crate::cli::client::proposal::{Origin, SetFlags};

/// A tree that has a name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Root {
    pub(super) name: String,
    /// The real path of the folder whose file has that name.
    pub(super) folder: PathBuf,
}

#[derive(Debug)]
pub(crate) struct Application {
    pub(super) folder: PathBuf,
    pub(super) real_folder: PathBuf,
    pub(super) name: String,
    pub(super) root: Option<Root>,
    pub(super) keys: Keys,
    /// The real path of its overrides, which are no manifests.
    pub(super) overrides: Option<PathBuf>,
}

impl Application {
    pub(super) fn new(folder: PathBuf, entries: &Entries) -> Result<Self, CommandError> {
        let keys = entries.parse()?;
        let real = |path: &Path| path.canonicalize().map_err(CommandError::usage);
        let real_folder = real(&folder)?;
        let own = real_folder
            .file_name()
            .unwrap_or_default()
            .to_string_lossy();
        let name = keys
            .name
            .clone()
            .map_or_else(|| set_name(&own), Ok)
            .map_err(|error| {
                let file = folder.join(APPLICATION_FILE);
                CommandError::usage(format_args!(
                    "{}: {error}; add the key name",
                    file.display()
                ))
            })?;
        let root = match keys.tree.clone().zip(entries.get("tree")) {
            Some((name, entry)) => Some(Root {
                name,
                folder: real(&entry.folder)?,
            }),
            None => None,
        };
        let overrides = entries.get("overrides").and_then(|it| it.values.first());
        Ok(Self {
            overrides: overrides.and_then(|it| real(it.as_ref()).ok()),
            folder,
            real_folder,
            name,
            root,
            keys,
        })
    }

    /// Returns the namespace and the name of its set. `home` is the namespace of the command.
    pub(crate) fn id<'a>(&'a self, home: &'a str) -> (&'a str, &'a str) {
        (self.keys.namespace.as_deref().unwrap_or(home), &self.name)
    }

    /// Returns the namespace and the name of each set that it depends on.
    pub(super) fn needs(&self, home: &str) -> Vec<(String, String)> {
        let owned = |(namespace, name): (&str, &str)| (namespace.to_owned(), name.to_owned());
        let all = self.keys.flags.needs().into_iter();
        all.map(|it| owned(qualified(self.id(home).0, &it)))
            .collect()
    }

    pub(crate) fn flags(&self, home: &str, founders: &Founders) -> SetFlags {
        let mut flags = self.keys.flags.clone();
        flags.is_complete = true;
        flags.origin = self.root.as_ref().map(|root| Origin {
            name: root.name.clone(),
            founder: founders.of(root),
            home: self.keys.namespace.is_none().then(|| home.to_owned()),
            folder: (self.real_folder.strip_prefix(&root.folder))
                .map(Path::to_owned)
                .unwrap_or_default(),
        });
        flags
    }

    pub(crate) fn failed(&self, error: &CommandError) -> CommandError {
        in_folder(self.folder.display(), error)
    }
}
