//! The types that the API server serves, tolerant of failed discovery.
//!
//! | Discovery result | Effect |
//! |---|---|
//! | a group version fails | it is degraded and keeps its types |
//! | a group version omits a type | the type is removed after the grace period, unless it returns |
//! | a group version is missing from a complete scan | the same, for all of its types |
//! | a group version is missing from an incomplete scan | none |
//! | no scan yet | the types are unknown, which is different from none |
//!
//! So neither a broken aggregated API nor a discovery glitch stops a watch.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};

use super::selector::TypeFacts;
use crate::watch_plan::Resource;

/// How long a type is kept after it disappears from discovery.
pub const REMOVAL_GRACE: SignedDuration = SignedDuration::from_secs(60);

/// A group and one of its versions.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupVersion {
    /// API group; empty for the core group.
    pub group: Arc<str>,
    /// API version.
    pub version: Arc<str>,
}

impl GroupVersion {
    /// Creates a group version. The core group has an empty name.
    pub fn new(group: &str, version: &str) -> Self {
        Self {
            group: group.into(),
            version: version.into(),
        }
    }
}

/// Formats as in `apiVersion`.
impl fmt::Display for GroupVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.group.is_empty() {
            write!(f, "{}/", self.group)?;
        }
        f.write_str(&self.version)
    }
}

/// A resource as discovery lists it in its group version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundResource {
    /// Plural name. Subresources, which contain a slash, are ignored.
    pub resource: String,
    /// Kind of its objects.
    pub kind: String,
    /// Whether its objects have a namespace.
    pub namespaced: bool,
    /// Supported verbs, such as `list` and `watch`.
    pub verbs: BTreeSet<String>,
}

/// A failed discovery request for one group version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct DiscoveryFailure {
    /// The message of the server or client, for the status of rules.
    pub message: String,
}

/// The discovery result for one group version.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveredVersion {
    /// Whether the group names this version as its preferred one.
    pub preferred: bool,
    /// Its resources, or the discovery error.
    pub resources: Result<Vec<FoundResource>, DiscoveryFailure>,
}

/// The result of one discovery run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scan {
    /// The served group versions and their results.
    pub answers: BTreeMap<GroupVersion, DiscoveredVersion>,
    /// Whether all group versions are listed. One that failed is listed with its error and does not
    /// make the scan incomplete.
    pub complete: bool,
}

/// A type that is served.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServedType {
    /// Group, version and resource name.
    pub resource: Resource,
    /// Kind of its objects.
    pub kind: Arc<str>,
    /// Whether its objects have a namespace.
    pub namespaced: bool,
    /// Supported verbs.
    pub verbs: BTreeSet<String>,
    /// Whether its version is the preferred one of its group.
    pub preferred: bool,
    /// Whether it has disappeared from discovery and is in its grace period.
    pub missing: bool,
}

impl ServedType {
    /// Whether it can be listed and watched.
    pub fn is_watchable(&self) -> bool {
        ["list", "watch"]
            .iter()
            .all(|verb| self.verbs.contains(*verb))
    }

    /// Returns the properties that rules match on.
    pub fn facts(&self) -> TypeFacts<'_> {
        TypeFacts {
            group: self.resource.group(),
            version: self.resource.version(),
            resource: self.resource.resource(),
            namespaced: self.namespaced,
        }
    }
}

#[derive(Debug, Clone)]
struct Entry {
    served: ServedType,
    missing_since: Option<Timestamp>,
}

/// The known types of an API server.
#[derive(Debug, Clone)]
pub struct Catalog {
    grace: SignedDuration,
    loaded: bool,
    /// The last scan showed every group version.
    complete: bool,
    /// By group version and resource name.
    types: BTreeMap<GroupVersion, BTreeMap<Arc<str>, Entry>>,
    /// Failing group versions, each with the first error of the outage.
    degraded: BTreeMap<GroupVersion, String>,
}

impl Default for Catalog {
    fn default() -> Self {
        Self::new(REMOVAL_GRACE)
    }
}

impl Catalog {
    /// Creates a catalog that is not loaded yet. Missing types are removed after `grace`.
    pub fn new(grace: SignedDuration) -> Self {
        Self {
            grace,
            loaded: false,
            complete: false,
            types: BTreeMap::new(),
            degraded: BTreeMap::new(),
        }
    }

    /// Applies a scan that ended at `now` and removes expired types. Returns whether the plan may
    /// have changed.
    pub fn observe(&mut self, now: Timestamp, scan: Scan) -> bool {
        let answered = scan.answers.values().any(|answer| answer.resources.is_ok());
        // Every server serves something, so an empty result proves nothing.
        let complete = scan.complete && answered;
        let mut changed = self.complete != complete || self.loaded != (self.loaded || answered);
        self.complete = complete;
        self.loaded |= answered;

        let shown: BTreeSet<GroupVersion> = scan.answers.keys().cloned().collect();
        for (of, answer) in scan.answers {
            changed |= match answer.resources {
                Ok(resources) => self.answered(now, of, answer.preferred, resources),
                Err(error) => self.failed(of, answer.preferred, error.message),
            };
        }
        if complete {
            let known = self.degraded.len();
            self.degraded.retain(|of, _| shown.contains(of));
            changed |= self.degraded.len() != known;
            for (of, entries) in &mut self.types {
                if !shown.contains(of) {
                    for entry in entries.values_mut() {
                        changed |= entry.miss(now);
                    }
                }
            }
        }
        changed | self.remove_due(now)
    }

    /// Returns whether discovery has found any type. Until then, an empty catalog means unknown.
    pub const fn is_loaded(&self) -> bool {
        self.loaded
    }

    /// Returns whether the last scan listed all group versions.
    pub const fn is_complete(&self) -> bool {
        self.complete
    }

    /// Iterates over all types, by group version and resource name.
    pub fn types(&self) -> impl Iterator<Item = &ServedType> {
        let entries = self.types.values().flat_map(BTreeMap::values);
        entries.map(|entry| &entry.served)
    }

    /// Iterates over the types with this resource name, in any group and version.
    pub fn named<'a>(&'a self, resource: &str) -> impl Iterator<Item = &'a ServedType> {
        let entries = self.types.values().filter_map(move |of| of.get(resource));
        entries.map(|entry| &entry.served)
    }

    /// Returns whether the type is served or in its grace period.
    pub fn has(&self, resource: &Resource) -> bool {
        let of = GroupVersion::new(resource.group(), resource.version());
        let entries = self.types.get(&of);
        entries.is_some_and(|entries| entries.contains_key(resource.resource()))
    }

    /// Iterates over the failing group versions and their errors.
    pub fn degraded(&self) -> impl Iterator<Item = (&GroupVersion, &str)> {
        self.degraded.iter().map(|(of, error)| (of, error.as_str()))
    }

    /// Whether any type of a group version is known.
    pub fn knows(&self, of: &GroupVersion) -> bool {
        self.types.contains_key(of)
    }

    fn answered(
        &mut self,
        now: Timestamp,
        of: GroupVersion,
        preferred: bool,
        resources: Vec<FoundResource>,
    ) -> bool {
        let mut changed = self.degraded.remove(&of).is_some();
        let mut found: BTreeMap<Arc<str>, ServedType> = resources
            .into_iter()
            .filter(|found| !found.resource.contains('/'))
            .map(|found| {
                let served = ServedType {
                    resource: Resource::new(&*of.group, &*of.version, found.resource.as_str()),
                    kind: found.kind.into(),
                    namespaced: found.namespaced,
                    verbs: found.verbs,
                    preferred,
                    missing: false,
                };
                (found.resource.into(), served)
            })
            .collect();
        let entries = self.types.entry(of).or_default();
        for (name, entry) in entries.iter_mut() {
            if let Some(served) = found.remove(name) {
                changed |= entry.served != served;
                entry.served = served;
                entry.missing_since = None;
            } else {
                changed |= entry.miss(now) || entry.served.preferred != preferred;
                entry.served.preferred = preferred;
            }
        }
        changed |= !found.is_empty();
        entries.extend(found.into_iter().map(|(name, served)| {
            let missing_since = None;
            let entry = Entry {
                served,
                missing_since,
            };
            (name, entry)
        }));
        changed
    }

    fn failed(&mut self, of: GroupVersion, preferred: bool, error: String) -> bool {
        let mut changed = false;
        for entry in self
            .types
            .get_mut(&of)
            .into_iter()
            .flat_map(BTreeMap::values_mut)
        {
            // The group version is listed but failing, so the type may still exist.
            changed |= entry.served.missing || entry.served.preferred != preferred;
            entry.served.missing = false;
            entry.served.preferred = preferred;
            entry.missing_since = None;
        }
        // Keep the first error, or varying texts would change the plan on every scan.
        changed |= !self.degraded.contains_key(&of);
        self.degraded.entry(of).or_insert(error);
        changed
    }

    fn remove_due(&mut self, now: Timestamp) -> bool {
        let grace = self.grace;
        let mut changed = false;
        self.types.retain(|_, entries| {
            entries.retain(|_, entry| {
                let due = entry
                    .missing_since
                    .is_some_and(|since| now.duration_since(since) >= grace);
                changed |= due;
                !due
            });
            !entries.is_empty()
        });
        changed
    }
}

impl Entry {
    /// Starts the grace period. Returns false if it was already running.
    fn miss(&mut self, now: Timestamp) -> bool {
        let new = self.missing_since.is_none();
        self.missing_since.get_or_insert(now);
        self.served.missing = true;
        new
    }
}
