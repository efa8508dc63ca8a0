//! Finds the sets of a tree whose folders are gone.
//!
//! Only a folder that is gone is an order. One that merely is no longer an application, because its file
//! is misspelt or it has got a child, is an error.

use std::collections::BTreeSet;
use std::fmt;
use std::path::PathBuf;

use kube::core::ObjectMeta;
use muster_ctl::error::CommandError;
use muster_ctl::print;

use super::application::{Application, Root};
use crate::cli::client::proposal::Origin;

/// A set whose folder is gone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StaleSet {
    pub(crate) namespace: String,
    pub(crate) name: String,
    /// The path from the top of its tree.
    pub(crate) folder: PathBuf,
}

/// What `--prune` deletes.
#[derive(Debug, Default)]
pub(crate) struct Stale {
    pub(crate) sets: Vec<StaleSet>,
    /// The number of the tree's sets that stay.
    staying: usize,
}

impl Stale {
    /// Looks among `stored` for sets from in or below the real paths `within`. `home` is the namespace of
    /// the command.
    pub(super) fn find(
        applications: &[Application],
        within: &[PathBuf],
        home: &str,
        stored: &[ObjectMeta],
    ) -> Result<Self, CommandError> {
        let roots: BTreeSet<_> = applications.iter().flat_map(|it| &it.root).collect();
        if roots.is_empty() {
            return Err(CommandError::usage(
                "--prune must know which sets are this tree's; add a line such as \"tree: platform\" to \
                 the topmost muster.yaml",
            ));
        }
        let mut stale = Self::default();
        for root in roots {
            let Root {
                name: tree,
                folder: top,
            } = root;
            // A folder may have moved to a part of the tree that the command was not given.
            let all = root.applications()?;
            let own_founder = root.founder(&all, home, stored);
            for set in stored.iter().filter(|it| it.deletion_timestamp.is_none()) {
                let is_near = |it: &Origin| it.name == *tree && it.home.iter().all(|it| it == home);
                let Some(Origin {
                    founder, folder, ..
                }) = Origin::read(set).filter(is_near)
                else {
                    continue;
                };
                let is_own = own_founder.as_ref() == Some(&founder);
                let [namespace, name] =
                    [&set.namespace, &set.name].map(|it| it.clone().unwrap_or_default());
                let path = top.join(&folder);
                let mut known = all.iter().chain(applications);
                if known.any(|it| it.id(home) == (&*namespace, &*name))
                    || !within.iter().any(|it| path.starts_with(it))
                {
                    stale.staying += usize::from(is_own);
                } else if !is_own {
                    print::note(format_args!(
                        "mwrs {namespace}/{name} stays, because it may be of another tree named {tree}; \
                         if it is of this one, run muster delete {name} -n {namespace}"
                    ));
                } else if all.iter().any(|it| it.real_folder == path) {
                    print::note(format_args!(
                        "mwrs {namespace}/{name} stays, although {} is now another set; delete it with \
                         muster delete {name} -n {namespace}, or delete its printed file",
                        folder.display()
                    ));
                } else if path.symlink_metadata().is_ok() {
                    return Err(CommandError::usage(format_args!(
                        "{}: it is no longer an application, and mwrs {namespace}/{name} comes from it; \
                         restore its muster.yaml, or delete the folder or that set",
                        path.display()
                    )));
                } else {
                    stale.sets.push(StaleSet {
                        namespace,
                        name,
                        folder,
                    });
                }
            }
        }
        Ok(stale)
    }

    /// Fails if most of the tree would go, as after a partial checkout.
    pub(crate) fn refuse_majority(&self) -> Result<(), CommandError> {
        if self.sets.len() <= self.staying.max(1) {
            return Ok(());
        }
        Err(CommandError::Refused(format!(
            "--prune would delete most of the tree, so nothing was changed:\n{self}\nif that is meant, delete them by name"
        )))
    }
}

impl fmt::Display for Stale {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = |it: &StaleSet| {
            format!(
                "  mwrs {}/{} from {}",
                it.namespace,
                it.name,
                it.folder.display()
            )
        };
        f.write_str(&self.sets.iter().map(line).collect::<Vec<_>>().join("\n"))
    }
}
