//! The objects whose last manifest in a set has asked for them to be kept.
//!
//! A cluster that skips a release never gets that manifest, so the set remembers it.

use std::collections::BTreeMap;

use muster_contract::inventory::Item;
use muster_contract::wanted::ObjectHash;
use serde_json::{Value, json};

use super::names::{Names, rendered};
use super::values::ClusterValues;

/// Annotation on a set: the objects whose last manifest has asked for them to be kept, as JSON.
pub const KEEPING_ANNOTATION: &str = "muster.dev/keeping";
/// Beyond this many, the objects that have left first are forgotten.
const MAX_OBJECTS: usize = 300;

/// The value of [`KEEPING_ANNOTATION`], oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Keeping(Vec<Item>);

impl Keeping {
    /// Reads the annotations of a set. A malformed list is empty.
    pub fn read(annotations: Option<&BTreeMap<String, String>>) -> Self {
        let text = annotations.and_then(|it| it.get(KEEPING_ANNOTATION));
        Self(
            text.and_then(|it| serde_json::from_str(it).ok())
                .unwrap_or_default(),
        )
    }

    /// Returns the merge patch of the annotations.
    pub fn patch(&self) -> Value {
        json!({KEEPING_ANNOTATION: (!self.0.is_empty()).then(|| json!(self.0).to_string())})
    }

    /// Takes the manifests of a release, which decide about the objects that they name.
    pub fn follow(&mut self, names: &Names) {
        let objects = names.as_written();
        (self.0).retain(|it| !objects.contains(ObjectHash::of_item(it)[0], None));
        self.0.extend_from_slice(&names.kept);
        self.0.drain(..self.0.len().saturating_sub(MAX_OBJECTS));
    }

    /// Returns the objects in a cluster, except those that are `staying` in its work.
    pub fn in_cluster(
        &self,
        cluster: &str,
        values: Option<&ClusterValues>,
        staying: impl Fn(ObjectHash) -> bool,
    ) -> Vec<ObjectHash> {
        let all = self.0.iter().map(|it| rendered(it, cluster, values));
        let hashes = all.map(|it| ObjectHash::of_item(&it));
        let mut leaving: Vec<_> = hashes.filter(|it| !staying(it[0])).flatten().collect();
        leaving.dedup();
        leaving
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manifest(name: &str, keeps: bool) -> Value {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"namespace": "shop",
            "name": name, "annotations": {"muster.dev/keep": keeps.to_string()}}})
    }

    #[test]
    fn a_keep_annotation_outlasts_its_manifest_until_another_manifest_lacks_it() {
        let (mut keeping, name) = (Keeping::default(), "a-${cluster.name}");
        let object = ObjectHash::of_manifest(&manifest("a-edge", true))[0];
        for (release, expected) in [(Some(true), true), (None, true), (Some(false), false)] {
            keeping.follow(&Names::of(release.map(|it| manifest(name, it)).into_iter()));
            let stored = serde_json::from_value(keeping.patch()).ok();
            let objects = Keeping::read(stored.as_ref()).in_cluster("edge", None, |_| false);
            assert_eq!(objects.contains(&object), expected, "{release:?}");
        }
    }

    #[test]
    fn the_oldest_objects_are_forgotten_first() {
        let mut keeping = Keeping::default();
        for name in 0..=MAX_OBJECTS {
            keeping.follow(&Names::of([manifest(&name.to_string(), true)].into_iter()));
        }
        assert_eq!((keeping.0.len(), keeping.0[0].name()), (MAX_OBJECTS, "1"));
    }
}
