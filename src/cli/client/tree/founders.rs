//! Tells a tree from another of the same name, by the sets that it still has on the hub.

use std::collections::{BTreeMap, BTreeSet};

use kube::core::ObjectMeta;
use muster_ctl::error::CommandError;

use super::application::{Application, Root};
use super::folders;
use crate::cli::client::proposal::Origin;

impl Root {
    /// Returns all its applications, also those in folders that the command was not given.
    pub(super) fn applications(&self) -> Result<Vec<Application>, CommandError> {
        let found = folders::find(&folders::normalized(&self.folder)?)?.into_iter();
        (found.map(|(folder, entries)| Application::new(folder, &entries))).collect()
    }

    /// Returns the [founder](Origin::founder) of most of the `stored` sets that are its `applications`, and
    /// none after a tie. A set with another founder is one that a tree of the same name has too.
    pub(super) fn founder(
        &self,
        applications: &[Application],
        home: &str,
        stored: &[ObjectMeta],
    ) -> Option<String> {
        let own = applications
            .iter()
            .filter(|it| it.root.as_ref() == Some(self));
        let own: BTreeSet<_> = own.map(|it| it.id(home)).collect();
        let is_own = |set: &&ObjectMeta| {
            (set.namespace.as_deref().zip(set.name.as_deref())).is_some_and(|it| own.contains(&it))
        };
        let origins = stored.iter().filter(is_own).filter_map(Origin::read);
        let mut counts = BTreeMap::<String, usize>::new();
        for origin in origins.filter(|it| it.name == self.name) {
            *counts.entry(origin.founder).or_default() += 1;
        }
        let most = counts.values().copied().max()?;
        counts.retain(|_, count| *count == most);
        let (founder, _) = counts.pop_first()?;
        counts.is_empty().then_some(founder)
    }
}

/// The [founder](Origin::founder) that the new sets of each tree get.
#[derive(Debug, Default)]
pub(crate) struct Founders(BTreeMap<Root, String>);

impl Founders {
    pub(super) fn find(given: &[Application], home: &str, stored: &[ObjectMeta]) -> Self {
        let mut found = BTreeMap::new();
        for application in given {
            let Some(root) = application
                .root
                .as_ref()
                .filter(|it| !found.contains_key(*it))
            else {
                continue;
            };
            // An error in another folder does not stop this one.
            let all = root.applications().ok();
            let founder = root.founder(all.as_deref().unwrap_or(given), home, stored);
            let (namespace, name) = application.id(home);
            found.insert(
                root.clone(),
                founder.unwrap_or_else(|| format!("{namespace}/{name}")),
            );
        }
        Self(found)
    }

    pub(super) fn of(&self, root: &Root) -> String {
        self.0.get(root).cloned().unwrap_or_default()
    }
}
