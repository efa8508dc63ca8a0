//! The objects that a set has in one cluster, whose names may have variables.

use std::collections::{BTreeMap, BTreeSet};

use muster_contract::consent::object_key;
use muster_contract::inventory::Item;
use muster_contract::wanted::ObjectHash;
use muster_work::protection::keep_annotation;
use serde_json::Value;

use super::values::ClusterValues;
use super::variables;

type Index = BTreeMap<ObjectHash, Item>;

fn index(items: impl IntoIterator<Item = Item>) -> Index {
    let entries = |item: Item| ObjectHash::of_item(&item).map(|hash| (hash, item.clone()));
    items.into_iter().flat_map(entries).collect()
}

fn has_variable(item: &Item) -> bool {
    item.name().contains("${") || item.namespace().contains("${")
}

/// Returns the object that a manifest names in a cluster. A variable without a value stays as it is.
pub(super) fn rendered(item: &Item, cluster: &str, values: Option<&ClusterValues>) -> Item {
    if !has_variable(item) {
        return item.clone();
    }
    let (mut stub, none) = (item.stub(), ClusterValues::default());
    match variables::substitute(&mut stub, cluster, values.unwrap_or(&none)) {
        Ok(()) => Item::of(&stub),
        Err(_) => item.clone(),
    }
}

/// The objects of a blueprint, as they are written.
#[derive(Debug, Clone, Default)]
pub struct Names {
    written: Index,
    with_variables: Vec<Item>,
    /// Those that ask to be kept.
    pub(super) kept: Vec<Item>,
}

impl Names {
    pub(super) fn of(manifests: impl Iterator<Item = Value>) -> Self {
        let mut names = Self::default();
        for manifest in manifests {
            let item = Item::of(&manifest);
            (names.kept).extend(keep_annotation(&manifest).map(|_| item.clone()));
            (names.with_variables).extend(has_variable(&item).then(|| item.clone()));
            names.written.extend(index([item]));
        }
        names
    }

    /// Returns whether they differ from cluster to cluster.
    pub const fn vary(&self) -> bool {
        !self.with_variables.is_empty()
    }

    /// Returns them without their variables replaced.
    pub const fn as_written(&self) -> Objects<'_> {
        Objects {
            written: &self.written,
            rendered: Index::new(),
        }
    }

    /// Returns them as they are in a cluster.
    pub fn in_cluster(&self, cluster: &str, values: Option<&ClusterValues>) -> Objects<'_> {
        let all = self.with_variables.iter();
        Objects {
            written: &self.written,
            rendered: index(all.map(|it| rendered(it, cluster, values))),
        }
    }
}

/// The objects of a blueprint in one cluster.
#[derive(Debug)]
pub struct Objects<'a> {
    written: &'a Index,
    rendered: Index,
}

impl Objects<'_> {
    fn get(&self, object: ObjectHash) -> Option<&Item> {
        (self.rendered.get(&object)).or_else(|| self.written.get(&object))
    }

    /// Returns whether an object is among them, and `within` this namespace if there is one.
    pub fn contains(&self, object: ObjectHash, within: Option<&str>) -> bool {
        (self.get(object)).is_some_and(|it| within.is_none_or(|own| own == it.namespace()))
    }

    /// Names an object that both have, `within` this namespace if there is one. A Namespace does not
    /// count, because unrelated sets share that.
    pub fn shared(&self, other: &Self, within: Option<&str>) -> Option<String> {
        self.shared_besides(other, within, &BTreeSet::new())
    }

    /// Like [`Self::shared`], without the objects that are `left_out`.
    pub fn shared_besides(
        &self,
        other: &Self,
        within: Option<&str>,
        left_out: &BTreeSet<ObjectHash>,
    ) -> Option<String> {
        let is_left_out = |it: &Item| {
            ObjectHash::of_item(it)
                .iter()
                .any(|it| left_out.contains(it))
        };
        let mut all = self.written.iter().chain(&self.rendered);
        let (_, item) = all.find(|(hash, it)| {
            it.gvk().kind != "Namespace"
                && within.is_none_or(|own| own == it.namespace())
                && other.contains(**hash, Some(it.namespace()))
                && !is_left_out(it)
        })?;
        Some(object_key(item.gvk(), item.namespace(), item.name()))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn names(namespace: &str, name: &str) -> Names {
        let metadata = json!({"namespace": namespace, "name": name});
        Names::of([json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})].into_iter())
    }

    #[test]
    fn two_sets_share_an_object_where_its_name_is_rendered_alike() {
        let (old, new) = (names("shop", "db-a"), names("shop", "db-${cluster.name}"));
        let shared = |other: &Names, cluster, within| {
            (old.in_cluster(cluster, None)).shared(&other.in_cluster(cluster, None), within)
        };
        assert_eq!(shared(&new, "a", None).unwrap(), "Secret shop/db-a");
        assert!(shared(&new, "a", Some("shop")).is_some());
        assert_eq!(shared(&new, "a", Some("blog")), None);
        assert_eq!(shared(&new, "b", None), None);
        assert_eq!(shared(&names("blog", "db-a"), "a", None), None);

        let secret = json!({"apiVersion": "v1", "kind": "Secret",
            "metadata": {"namespace": "shop", "name": "db-a"}});
        let ([held, _], all) = (ObjectHash::of_manifest(&secret), old.as_written());
        assert_eq!(all.shared_besides(&all, None, &[held].into()), None);
    }
}
