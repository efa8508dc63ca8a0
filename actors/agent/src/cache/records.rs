//! A cache of record versions.
//!
//! The agent watches its AppliedManifestWorks, and each work remembers what it last wrote. While
//! the versions match, a pass does not read the record. That halves the requests of an idle work
//! with one object.

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use muster_api::work::{AppliedManifestResourceMeta, AppliedManifestWork};
use muster_work::lineage::{Lineage, Offer};
use muster_work::ownership::Owner;
use tokio::time::Instant;

use crate::client::applied_work;

/// How long a cached record is trusted, in case the watch has silently died.
const CACHE_TTL: Duration = Duration::from_secs(600);

/// Versions of the records, by name, as the watch has seen them.
#[derive(Debug, Default)]
pub(crate) struct Records {
    versions: Mutex<HashMap<Arc<str>, u64>>,
    /// The records from this hub for another name of the cluster, each with that name.
    other_names: Mutex<BTreeMap<Arc<str>, String>>,
    /// The [works that were removed](muster_work::removed_works), as the watch has seen them.
    removed: Mutex<Vec<Lineage>>,
    /// The UID of the [guard](Owner::guard).
    guard: Mutex<Option<String>>,
}

impl Records {
    pub(crate) fn guard(&self) -> Option<String> {
        (self.guard.lock().unwrap_or_else(PoisonError::into_inner)).clone()
    }

    pub(crate) fn set_guard(&self, uid: Option<String>) {
        *self.guard.lock().unwrap_or_else(PoisonError::into_inner) = uid;
    }

    fn removed(&self) -> std::sync::MutexGuard<'_, Vec<Lineage>> {
        self.removed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_removed(&self, works: Vec<Lineage>) {
        *self.removed() = works;
    }

    /// Returns whether this spec of a work is noted as removed.
    pub(crate) fn is_removed(&self, work: &Lineage) -> bool {
        let is_same = |it: &Lineage| {
            (&it.uid, it.generation, &it.restore) == (&work.uid, work.generation, &work.restore)
                && it.approval == work.approval
        };
        self.removed().iter().any(is_same)
    }

    /// Returns whether an offer is of a work that was removed.
    pub(crate) fn is_revived(&self, offer: &Offer) -> bool {
        self.removed().iter().any(|it| offer.revives(it))
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, HashMap<Arc<str>, u64>> {
        self.versions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn names(&self) -> std::sync::MutexGuard<'_, BTreeMap<Arc<str>, String>> {
        (self.other_names.lock()).unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_other_name(&self, record: &Arc<str>, name: Option<String>) {
        match name {
            Some(name) => self.names().insert(Arc::clone(record), name),
            None => self.names().remove(record),
        };
    }

    /// Drops the names of the records that are not among these.
    pub(crate) fn retain_other_names(&self, exists: impl Fn(&str) -> bool) {
        self.names().retain(|record, _| exists(record));
    }

    /// Returns another name under which the cluster has works from this hub.
    pub(crate) fn other_name(&self) -> Option<String> {
        self.names().values().next().cloned()
    }

    pub(crate) fn seen(&self, name: &Arc<str>, version: u64) {
        self.lock().insert(Arc::clone(name), version);
    }

    pub(crate) fn gone(&self, name: &str) {
        self.lock().remove(name);
    }

    /// Clears the cache when the watch is interrupted.
    pub(crate) fn forget(&self) {
        self.lock().clear();
        self.set_guard(None);
    }

    pub(crate) fn version(&self, name: &str) -> Option<u64> {
        self.lock().get(name).copied()
    }
}

/// The resource version as a number; they compare as numbers within one type.
pub(crate) fn version_of(record: &AppliedManifestWork) -> u64 {
    let version = record.metadata.resource_version.as_deref();
    version
        .and_then(|version| version.parse().ok())
        .unwrap_or(0)
}

/// A work's cached view of its record.
#[derive(Debug, Clone)]
pub(crate) struct KnownRecord {
    pub(crate) owner: Owner,
    pub(crate) version: u64,
    /// The labels of the work that the record has.
    labels: Arc<BTreeMap<String, String>>,
    resources: u64,
    inventory: u64,
    until: Instant,
}

impl KnownRecord {
    /// Caches an up-to-date record.
    pub(crate) fn new(
        record: &AppliedManifestWork,
        labels: &Arc<BTreeMap<String, String>>,
    ) -> Self {
        // A pass that began with an outdated record has missed the eviction. The next one ends it.
        let is_evicting = applied_work::eviction_start(record).is_some()
            || applied_work::missing_since(record).is_some();
        Self {
            owner: applied_work::owner(record),
            version: if is_evicting { 0 } else { version_of(record) },
            labels: Arc::clone(labels),
            resources: hash_of(applied_work::recorded(record)),
            inventory: hash_of(applied_work::inventory(record)),
            until: Instant::now() + CACHE_TTL,
        }
    }

    /// Returns whether the record is unchanged.
    pub(crate) fn holds(&self, records: &Records, labels: &BTreeMap<String, String>) -> bool {
        records.version(&self.owner.name) == Some(self.version)
            && self.version > 0
            && *self.labels == *labels
            && self.until > Instant::now()
    }

    /// Returns whether it lists exactly these sorted objects.
    pub(crate) fn lists(&self, resources: &[AppliedManifestResourceMeta]) -> bool {
        self.resources == hash_of(resources)
    }

    /// Returns whether it has this inventory annotation.
    pub(crate) fn has_inventory(&self, annotation: &str) -> bool {
        self.inventory == hash_of(annotation)
    }
}

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use muster_api::work::{AppliedManifestWorkSpec, AppliedManifestWorkStatus};

    use super::*;

    fn object(name: &str) -> AppliedManifestResourceMeta {
        AppliedManifestResourceMeta {
            version: "v1".to_owned(),
            resource: "configmaps".to_owned(),
            namespace: "ns1".to_owned(),
            name: name.to_owned(),
            ..AppliedManifestResourceMeta::default()
        }
    }

    fn record(version: &str) -> AppliedManifestWork {
        let mut record = AppliedManifestWork::new("h-w", AppliedManifestWorkSpec::default());
        record.metadata.resource_version = Some(version.to_owned());
        record.status = Some(AppliedManifestWorkStatus {
            applied_resources: vec![object("a")],
            ..AppliedManifestWorkStatus::default()
        });
        record
    }

    #[tokio::test(start_paused = true)]
    async fn a_cached_record_is_invalidated_by_any_change() {
        let records = Records::default();
        let labels = Arc::new(BTreeMap::new());
        let known = KnownRecord::new(&record("7"), &labels);
        assert!(!known.holds(&records, &labels), "nobody watches");
        records.seen(&"h-w".into(), 7);
        assert!(known.holds(&records, &labels));
        let other = [("a".to_owned(), "b".to_owned())].into();
        assert!(!known.holds(&records, &other), "the work has new labels");
        records.seen(&"h-w".into(), 8);
        assert!(!known.holds(&records, &labels), "another writer changed it");
        records.seen(&"h-w".into(), 7);
        tokio::time::advance(CACHE_TTL).await;
        assert!(!known.holds(&records, &labels), "long ago");
        let known = KnownRecord::new(&record("7"), &labels);
        records.gone("h-w");
        assert!(!known.holds(&records, &labels), "gone");
        let odd = KnownRecord::new(&record("x"), &labels);
        records.seen(&"h-w".into(), 0);
        assert!(!odd.holds(&records, &labels), "no version to compare");
        let mut evicting = record("7");
        evicting.status.as_mut().unwrap().eviction_start_time = Some(jiff::Timestamp::now().into());
        records.seen(&"h-w".into(), 7);
        let known = KnownRecord::new(&evicting, &labels);
        assert!(!known.holds(&records, &labels), "its eviction must end");
    }

    #[tokio::test]
    async fn the_list_of_objects_is_known_by_its_hash() {
        let known = KnownRecord::new(&record("7"), &Arc::default());
        assert!(known.lists(&[object("a")]));
        assert!(!known.lists(&[object("b")]));
        assert!(!known.lists(&[object("a"), object("b")]));
        assert!(!known.lists(&[]));
    }
}
