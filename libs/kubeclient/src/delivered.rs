//! Decides whether a watch can resume after an outage.
//!
//! A restored server gives out the same resource versions again. It accepts a watch from a version of
//! its lost history, and skips all changes up to it. So the objects decide, and not that version.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use tokio::time::Instant;

use crate::list_watch::Step;

/// A resumed watch starts with the changes that it has missed, so these take no longer.
const REPLAY: Duration = Duration::from_secs(10);

/// The hash of an object's namespace and name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Key(u64);

impl Key {
    pub(crate) fn of(namespace_and_name: (&str, &str)) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::default().hash_one(namespace_and_name))
    }
}

/// Returns a resource version as a number. Only numbers have an order.
pub(crate) fn number(version: &str) -> Option<u64> {
    version.parse().ok()
}

/// What a server has now.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    /// The resource version of the list.
    pub(crate) version: Option<u64>,
    pub(crate) objects: Vec<(Key, Option<u64>)>,
}

/// The resource versions of the objects that the consumer of a watch has.
#[derive(Debug, Default)]
pub(crate) struct Delivered {
    versions: HashMap<Key, Option<u64>>,
    /// The objects that the server lacks, and until when the watch has to report their deletion.
    missing: Option<(HashSet<Key>, Instant)>,
}

impl Delivered {
    pub(crate) fn note(&mut self, step: &Step) {
        match step {
            Step::Listing => *self = Self::default(),
            Step::Listed => {}
            Step::Item(it) | Step::Added(it) | Step::Modified(it) => {
                let version = it.resource_version().and_then(number);
                self.versions.insert(it.key(), version);
            }
            Step::Deleted(it) => {
                self.versions.remove(&it.key());
                if let Some((missing, _)) = &mut self.missing {
                    missing.remove(&it.key());
                }
            }
        }
    }

    /// Returns whether a watch from `version` brings every object in which the server differs.
    pub(crate) fn can_resume(&mut self, version: &str, server: &Inventory) -> bool {
        let Some(version) = number(version) else {
            return true;
        };
        let mut missing: HashSet<Key> = self.versions.keys().copied().collect();
        let is_covered = |(key, listed): &(Key, Option<u64>)| {
            missing.remove(key);
            // An object that was read on its own can be ahead of the watch.
            let delivered = self.versions.get(key).copied().flatten();
            *listed == delivered || *listed > delivered.max(Some(version))
        };
        let covers_all = server.objects.iter().all(is_covered);
        self.missing = Some((missing, Instant::now() + REPLAY));
        covers_all && server.version.is_none_or(|it| it >= version)
    }

    /// Returns the time after which the objects that are still missing were lost, and not deleted.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let (missing, deadline) = self.missing.as_ref()?;
        (!missing.is_empty()).then_some(*deadline)
    }
}
