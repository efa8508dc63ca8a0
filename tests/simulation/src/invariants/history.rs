//! What the servers contain, and what the invariants need to know of their past.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_api::constants::PAUSED_ANNOTATION;
use serde_json::Value;

use crate::ledger::Key;
use crate::objects::{self, Fields, Resource, SET, cluster_name};
use crate::observer::Change;
use crate::plan::{CLUSTERS, Role};

#[derive(Default)]
pub(crate) struct History {
    objects: BTreeMap<(Role, Resource), BTreeMap<(String, String), Value>>,
    /// The versions that each object has had.
    pub(super) versions: BTreeMap<Key, BTreeSet<u64>>,
    /// The latest version of each object that the hub has withdrawn.
    pub(super) withdrawn: BTreeMap<Key, u64>,
    /// The latest version of each object whose work is gone.
    pub(super) gone: BTreeMap<Key, u64>,
    /// The objects that each work has had, with their versions, by UID of the work.
    contents: BTreeMap<String, BTreeSet<(Key, u64)>>,
    /// The contents of the works that were deleted before their first status.
    pub(super) unreported: BTreeSet<(Key, u64)>,
    /// The names and UIDs of those works.
    pub(super) unreported_works: BTreeSet<String>,
    /// When the agent of each cluster last started on an old disk, whose statuses it sends first.
    pub(crate) old_disks: BTreeMap<String, Duration>,
    /// When the hub was restored from a backup.
    pub(super) restores: Vec<Duration>,
    /// The UIDs of the objects that have been in an AppliedManifestWork.
    pub(super) recorded: BTreeSet<String>,
    /// The latest value of each feedback, by UID of the work and name.
    pub(super) feedback: BTreeMap<(String, &'static str), u64>,
    /// The templates that the set has had while it was not paused.
    pub(super) released: BTreeSet<u64>,
    /// The clusters that have got a template and neither succeeded nor left the placement since.
    pub(super) in_progress: BTreeMap<String, u64>,
    /// The clusters that have ever left the placement. The hub may learn of that at any later time.
    pub(super) deselected: BTreeSet<String>,
    /// The clusters whose rule has been deleted, and has not been ready since.
    rule_gaps: BTreeSet<Role>,
    /// The deleted ConfigMaps, and whether that was before the end of such a gap.
    deleted_maps: BTreeMap<(Role, String), bool>,
}

pub(super) fn key(cluster: &str, object: &Value) -> Key {
    (
        cluster.to_owned(),
        object.text("/kind").to_owned(),
        object.name().to_owned(),
    )
}

pub(super) fn cluster_of(work: &Value) -> &str {
    work.text("/metadata/namespace")
}

pub(super) fn is_of_set(work: &Value) -> bool {
    work.name().starts_with(SET)
}

pub(super) fn has_succeeded(work: &Value) -> bool {
    work.reports("Applied", "True") && work.reports("Progressing", "False")
}

pub(super) fn template_version(set: &Value) -> u64 {
    set.number("/spec/manifestWorkTemplate/workload/manifests/0/metadata/annotations/version")
}

fn id(object: &Value) -> (String, String) {
    (cluster_of(object).to_owned(), object.name().to_owned())
}

impl History {
    pub(super) fn all(&self, place: Role, resource: Resource) -> impl Iterator<Item = &Value> {
        self.objects
            .get(&(place, resource))
            .into_iter()
            .flat_map(BTreeMap::values)
    }

    /// Returns the object as it was before a change that has not been recorded yet.
    pub(super) fn before(&self, change: &Change) -> &Value {
        let all = self.objects.get(&(change.place, change.resource));
        all.and_then(|it| it.get(&id(&change.object)))
            .unwrap_or(&Value::Null)
    }

    /// Returns whether a sink cannot know of the deletion of a ConfigMap, for lack of a rule.
    pub(super) fn was_deleted_unwatched(&self, place: Role, name: &str) -> bool {
        self.deleted_maps.get(&(place, name.to_owned())) == Some(&true)
    }

    /// Returns whether the set has a work in each cluster, and none has ever been about to lose it.
    pub(crate) fn is_set_everywhere(&self) -> bool {
        let works = self.all(Role::Hub, objects::WORKS);
        let works = works.filter(|it| is_of_set(it) && !it.is_deleting());
        works.count() == CLUSTERS && self.deselected.is_empty() && self.restores.is_empty()
    }

    pub(crate) fn is_removal_pending(&self) -> bool {
        let mut sets = self.all(Role::Hub, objects::SETS);
        sets.any(|set| set.condition("RemovalPending")["status"] == "True")
    }

    /// Returns the works that a restore holds. Without a restore, none may be held.
    pub(crate) fn held_works(&self) -> Vec<Value> {
        let is_held = |it: &&Value| it.condition("Applied")["reason"] == "HeldAfterRestore";
        let works = self.all(Role::Hub, objects::WORKS).filter(is_held);
        works
            .filter(|_| !self.restores.is_empty())
            .cloned()
            .collect()
    }

    /// Returns whether a restore may have taken the hub back to before this version.
    pub(super) fn is_before_restore(&self, version: u64) -> bool {
        let last = self.restores.last();
        last.is_some_and(|at| Duration::from_millis(version) <= *at)
    }

    /// Returns whether the agent of a work may have found a status about this version on its disk.
    pub(super) fn is_on_old_disk(&self, work: &Value, version: u64) -> bool {
        let last = self.old_disks.get(cluster_of(work));
        last.is_some_and(|at| Duration::from_millis(version) <= *at)
    }

    /// Forgets the objects of a store that is being replaced.
    pub(crate) fn forget_hub(&mut self) {
        self.objects.retain(|(place, _), _| *place != Role::Hub);
        self.in_progress.clear();
    }

    pub(crate) fn record_restore(&mut self, now: Duration) {
        self.restores.push(now);
    }

    pub(crate) fn record(&mut self, change: Change) {
        let object = &change.object;
        match (change.place, change.resource) {
            (_, objects::WORKS) => self.record_work(&change),
            (_, objects::SETS)
                if object["metadata"]["annotations"][PAUSED_ANNOTATION] != "true" =>
            {
                self.released.insert(template_version(object));
            }
            (_, objects::MANAGED_CLUSTERS)
                if object.text("/metadata/labels/selected") != "true" =>
            {
                self.in_progress.remove(object.name());
                self.deselected.insert(object.name().to_owned());
            }
            (place, objects::RULES) if change.is_deleted => {
                self.rule_gaps.insert(place);
                let of_cluster = self.deleted_maps.iter_mut().filter(|it| it.0.0 == place);
                of_cluster.for_each(|(_, is_in_gap)| *is_in_gap = true);
            }
            (place, objects::RULES) if object.reports("Ready", "True") => {
                self.rule_gaps.remove(&place);
            }
            (_, objects::RECORDS) => {
                let all = object.list("/status/appliedResources").iter();
                self.recorded
                    .extend(all.map(|it| it.text("/uid").to_owned()));
            }
            (Role::Agent(cluster), _) => {
                let versions = self.versions.entry(key(&cluster_name(cluster), object));
                versions.or_default().insert(object.version());
            }
            _ => {}
        }
        if change.is_deleted && change.resource == objects::CONFIG_MAPS {
            let is_in_gap = self.rule_gaps.contains(&change.place);
            // If the sink missed an earlier deletion, it may never see this object either.
            let name = (change.place, object.name().to_owned());
            *self.deleted_maps.entry(name).or_default() |= is_in_gap;
        }
        let all = self
            .objects
            .entry((change.place, change.resource))
            .or_default();
        if change.is_deleted {
            all.remove(&id(object));
        } else {
            all.insert(id(object), change.object);
        }
    }

    fn record_work(&mut self, change: &Change) {
        let (old, work) = (self.before(change).clone(), &change.object);
        let (cluster, is_leaving) = (cluster_of(work), change.is_deleted || work.is_deleting());
        for manifest in old.manifests() {
            let key = key(cluster, manifest);
            if is_leaving
                || !work
                    .manifests()
                    .iter()
                    .any(|it| self::key(cluster, it) == key)
            {
                self.withdrawn.insert(key.clone(), manifest.version());
            }
            if change.is_deleted {
                self.gone.insert(key, manifest.version());
            }
        }
        let contents = self.contents.entry(work.uid().to_owned()).or_default();
        contents.extend(
            work.manifests()
                .iter()
                .map(|it| (key(cluster, it), it.version())),
        );
        if change.is_deleted && work.list("/status/conditions").is_empty() {
            self.unreported.append(contents);
            self.unreported_works
                .extend([work.name(), work.uid()].map(str::to_owned));
        }
        for name in ["version", "touched"] {
            let latest = self
                .feedback
                .entry((work.uid().to_owned(), name))
                .or_default();
            *latest = work.feedback(name).max(*latest);
        }
        if is_of_set(work) {
            if is_leaving || has_succeeded(work) {
                self.in_progress.remove(cluster);
            } else if old.spec_version() != work.spec_version()
                && !self.deselected.contains(cluster)
            {
                self.in_progress
                    .insert(cluster.to_owned(), work.spec_version());
            }
        }
    }
}
