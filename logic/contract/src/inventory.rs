//! The objects that a work may have created, as an annotation of its `AppliedManifestWork`.
//!
//! `status.appliedResources` needs the UID of an object, so it is written after the object. The
//! inventory is written before it. See ADR 0032.

use std::collections::HashSet;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::manifest::{Gvk, ParsedManifest};

/// Maximum size of an inventory: half of what Kubernetes allows for an object's annotations.
pub const MAX_INVENTORY_BYTES: usize = 128 << 10;

/// The `apiVersion`, kind, namespace and name of a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Item(String, String, String, String);

impl Item {
    /// Names the object of a manifest.
    pub fn of(manifest: &Value) -> Self {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let metadata = &manifest["metadata"];
        Self(
            text(&manifest["apiVersion"]),
            text(&manifest["kind"]),
            text(&metadata["namespace"]),
            text(&metadata["name"]),
        )
    }

    /// Returns a manifest that only names the object.
    pub fn stub(&self) -> Value {
        let metadata = serde_json::json!({"namespace": self.2, "name": self.3});
        serde_json::json!({"apiVersion": self.0, "kind": self.1, "metadata": metadata})
    }

    /// Returns the group, version and kind.
    pub fn gvk(&self) -> Gvk<'_> {
        Gvk::new(&self.0, &self.1)
    }

    /// Returns the namespace as written. It is meaningless for a cluster-scoped kind.
    pub fn namespace(&self) -> &str {
        &self.2
    }

    /// Returns the name.
    pub fn name(&self) -> &str {
        &self.3
    }
}

/// A list of objects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Inventory(Vec<Item>);

impl Inventory {
    /// Lists the manifests that name an object.
    pub fn of<'a>(manifests: impl IntoIterator<Item = &'a ParsedManifest>) -> Self {
        let named = manifests.into_iter().filter(|it| it.check_name().is_ok());
        Self(named.map(|it| Item::of(&it.object)).collect())
    }

    /// Returns the items in order.
    pub fn items(&self) -> &[Item] {
        &self.0
    }

    /// Adds an item at the end.
    pub fn push(&mut self, item: Item) {
        self.0.push(item);
    }

    /// Returns the items of an annotation that this list lacks. A malformed annotation has none.
    pub fn dropped_from(&self, annotation: &str) -> Vec<Item> {
        let current: HashSet<_> = self.0.iter().collect();
        let mut items: Vec<Item> = serde_json::from_str(annotation).unwrap_or_default();
        items.retain(|item| !current.contains(item));
        items
    }

    /// Encodes the list as JSON, without the items that exceed [`MAX_INVENTORY_BYTES`].
    pub fn annotation(&self) -> String {
        let mut text = String::from("[");
        for item in self.0.iter().flat_map(serde_json::to_string) {
            let comma = if text == "[" { "" } else { "," };
            if text.len() + comma.len() + item.len() < MAX_INVENTORY_BYTES {
                text.extend([comma, &item]);
            }
        }
        text + "]"
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn inventory(names: &[&str]) -> Inventory {
        let manifest = |name| ParsedManifest {
            ordinal: 0,
            object: json!({"apiVersion": "apps/v1", "kind": "Deployment",
                "metadata": {"namespace": "ns", "name": name}}),
        };
        Inventory::of(&names.iter().map(manifest).collect::<Vec<_>>())
    }

    #[test]
    fn the_annotation_lists_the_manifests_that_have_a_name() {
        assert_eq!(inventory(&[]).annotation(), "[]");
        assert_eq!(
            inventory(&["a", "", "b"]).annotation(),
            r#"[["apps/v1","Deployment","ns","a"],["apps/v1","Deployment","ns","b"]]"#
        );
    }

    #[test]
    fn dropped_items_are_those_that_only_the_annotation_has() {
        let (before, now) = (inventory(&["a", "b"]), inventory(&["c", "b"]));
        assert_eq!(now.dropped_from(&before.annotation()), inventory(&["a"]).0);
        for malformed in ["", "{}", r#"[["v1"]]"#] {
            assert_eq!(now.dropped_from(malformed), []);
        }
    }

    #[test]
    fn an_inventory_omits_what_exceeds_its_limit() {
        let room = MAX_INVENTORY_BYTES - inventory(&["a", "b"]).annotation().len();
        let longest = "b".repeat(1 + room);
        let full = inventory(&["a", &longest, "c"]).annotation();
        assert_eq!(full.len(), MAX_INVENTORY_BYTES);
        assert_eq!(
            inventory(&["a", &(longest + "b"), "c"]).annotation(),
            inventory(&["a", "c"]).annotation()
        );
    }
}
