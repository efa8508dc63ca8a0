//! The objects that leave a work while another set wants them.
//!
//! An agent knows only the works that have arrived, so the hub tells it about the others.

use std::collections::BTreeMap;
use std::fmt;

use muster_api::Condition;
use muster_api::work::ManifestResourceMeta;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::annotations::KEEP_ANNOTATION;
use crate::conditions::notes::LEAVING;
use crate::hash::value_hash;
use crate::inventory::Item;

/// The most objects in the annotation.
const MAX_OBJECTS: usize = 5000;

/// Stands for the group, kind, namespace and name of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectHash(u64);

impl ObjectHash {
    fn new(group: &str, kind: &str, namespace: &str, name: &str) -> Self {
        let hash = value_hash(&[group, kind, namespace, name]);
        Self((hash.iter().take(6)).fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    }

    fn of(item: &Item, namespace: &str) -> Self {
        Self::new(item.gvk().group, item.gvk().kind, namespace, item.name())
    }

    /// Returns a manifest's hashes with and without its namespace. Only a cluster knows the kind's scope.
    pub fn of_manifest(manifest: &Value) -> [Self; 2] {
        Self::of_item(&Item::of(manifest))
    }

    /// Like [`Self::of_manifest`].
    pub fn of_item(item: &Item) -> [Self; 2] {
        [item.namespace(), ""].map(|it| Self::of(item, it))
    }

    /// Returns the objects that a status shows: those of its manifests, and those yet to be pruned.
    pub fn of_status<'a>(
        manifests: impl Iterator<Item = &'a ManifestResourceMeta>,
        conditions: &[Condition],
    ) -> impl Iterator<Item = Self> {
        let leaving = LEAVING.find(conditions);
        let leaving = leaving.and_then(|it| serde_json::from_str::<Vec<Item>>(&it.message).ok());
        let leaving = leaving.into_iter().flatten();
        manifests
            .map(|it| Self::new(&it.group, &it.kind, &it.namespace, &it.name))
            .chain(leaving.map(|it| Self::of(&it, it.namespace())))
    }
}

/// The value of [`WANTED_ANNOTATION`](crate::annotations::WANTED_ANNOTATION): for each set, the objects that it wants. In place of a set,
/// [`KEEP_ANNOTATION`] lists the objects that a release has annotated to be kept, since the cluster may
/// have missed that release.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted(BTreeMap<String, Vec<ObjectHash>>);

impl Wanted {
    /// Adds the objects that a set wants.
    pub fn add(&mut self, set: String, mut objects: Vec<ObjectHash>) {
        objects.retain(|it| self.set_of(*it).is_none());
        objects.truncate(MAX_OBJECTS - self.0.values().map(Vec::len).sum::<usize>());
        if !objects.is_empty() {
            self.0.insert(set, objects);
        }
    }

    /// Adds objects whose last manifest has asked for them to be kept.
    pub fn keep(&mut self, objects: Vec<ObjectHash>) {
        self.add(KEEP_ANNOTATION.to_owned(), objects);
    }

    /// Returns the annotation by which a release has asked for an object to be kept.
    pub fn kept_by(&self, live: &Value) -> Option<&'static str> {
        let [object, _] = ObjectHash::of_manifest(live);
        (self.set_of(object)? == KEEP_ANNOTATION).then_some(KEEP_ANNOTATION)
    }

    /// Returns whether it has no objects.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads the annotation.
    pub fn parse(annotation: &str) -> Option<Self> {
        serde_json::from_str(annotation).ok()
    }

    /// Names the set that wants an object.
    pub fn wanted_by(&self, live: &Value) -> Option<&str> {
        let [object, _] = ObjectHash::of_manifest(live);
        self.set_of(object)
    }

    fn set_of(&self, object: ObjectHash) -> Option<&str> {
        let found = self.0.iter().find(|(_, all)| all.contains(&object));
        found.map(|(set, _)| &**set)
    }
}

impl fmt::Display for Wanted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(kind: &str, namespace: &str) -> Value {
        json!({"apiVersion": "a.io/v1", "kind": kind, "metadata": {"namespace": namespace, "name": "x"}})
    }

    #[test]
    fn a_namespace_counts_only_for_an_object_that_has_one() {
        let mut wanted = Wanted::default();
        let objects = ObjectHash::of_manifest(&object("A", "shop"));
        wanted.add("team/new".to_owned(), objects.into());
        let wanted = Wanted::parse(&wanted.to_string()).unwrap();
        for (kind, namespace, is_wanted) in [
            ("A", "shop", true),
            ("A", "", true),
            ("A", "blog", false),
            ("B", "shop", false),
        ] {
            let set = wanted.wanted_by(&object(kind, namespace));
            assert_eq!(set.is_some(), is_wanted, "{kind} {namespace}");
        }
    }

    #[test]
    fn the_most_wanted_objects_fit_an_annotation() {
        let mut wanted = Wanted::default();
        for set in ["a", "b"] {
            let objects = (0..4000).map(|it| ObjectHash::new("", "Secret", set, &it.to_string()));
            wanted.add(set.to_owned(), objects.collect());
        }
        assert_eq!(wanted.0["b"].len(), MAX_OBJECTS - 4000);
        assert!(wanted.to_string().len() < 80 << 10);
    }
}
