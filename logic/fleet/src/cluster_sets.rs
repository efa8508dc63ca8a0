//! Which clusters belong to which ManagedClusterSet. Names, reasons and messages are upstream's.

use std::collections::BTreeMap;

use jiff::Timestamp;
use muster_api::cluster_set::{ClusterSetSelector, ManagedClusterSet, SelectorType};
use muster_api::{Condition, LabelSelector};
use muster_apimachinery::labels::{Selector, SelectorError};
use muster_contract::conditions::{self, Status};

/// Label that assigns a cluster to a cluster set.
pub const CLUSTER_SET_LABEL: &str = "cluster.open-cluster-management.io/clusterset";
/// The set of the clusters without [`CLUSTER_SET_LABEL`].
pub const DEFAULT: &str = "default";
/// The set of all clusters.
pub const GLOBAL: &str = "global";
/// With the value `false`, the hub leaves the selector of a built-in set alone.
const AUTO_UPDATE: &str = "cluster.open-cluster-management.io/autoupdate";
/// Every cluster is compared with every selector.
pub const MAX_REQUIREMENTS: usize = 100;
/// The most sets with a label selector. Older ones come first, so a new set displaces none.
pub const MAX_SELECTORS: usize = 100;

/// A selector that matches no cluster.
#[derive(Debug, thiserror::Error)]
enum InvalidSet {
    #[error(transparent)]
    Selector(#[from] SelectorError),
    #[error("spec.clusterSelector.labelSelector is missing")]
    Missing,
    #[error("spec.clusterSelector.labelSelector has more than {MAX_REQUIREMENTS} requirements")]
    TooLarge,
    #[error("{MAX_SELECTORS} older sets have a label selector, which is the limit")]
    TooMany,
}

/// Returns the selector that the hub maintains for a set, if it is a built-in one.
pub fn built_in_selector(
    name: &str,
    annotations: &BTreeMap<String, String>,
) -> Option<ClusterSetSelector> {
    let selector = match name {
        DEFAULT => ClusterSetSelector::default(),
        GLOBAL => ClusterSetSelector {
            selector_type: SelectorType::LabelSelector,
            label_selector: Some(LabelSelector::default()),
        },
        _ => return None,
    };
    annotations
        .get(AUTO_UPDATE)
        .is_none_or(|value| value != "false")
        .then_some(selector)
}

/// The sets that select by label selector. Any other name is that of an exclusive set, whether or not
/// it has an object.
#[derive(Debug)]
pub struct Membership(BTreeMap<String, Result<Selector, InvalidSet>>);

impl Default for Membership {
    fn default() -> Self {
        Self::new([])
    }
}

impl Membership {
    /// A built-in set keeps its meaning while it is missing or edited, so that no workload is removed
    /// in the moment before it is repaired.
    pub fn new<'a>(sets: impl IntoIterator<Item = &'a ManagedClusterSet>) -> Self {
        let mut selectors = BTreeMap::from([(GLOBAL.to_owned(), Ok(Selector::default()))]);
        let mut sets: Vec<_> = sets.into_iter().collect();
        sets.sort_by_key(|set| (&set.metadata.creation_timestamp, &set.metadata.name));
        let mut compiled = 0;
        for ManagedClusterSet { metadata, spec, .. } in sets {
            let name = metadata.name.clone().unwrap_or_default();
            if built_in_selector(&name, &metadata.annotations.clone().unwrap_or_default()).is_some()
            {
                continue;
            }
            match spec.cluster_selector.selector_type {
                SelectorType::LabelSelector if compiled == MAX_SELECTORS => {
                    selectors.insert(name, Err(InvalidSet::TooMany))
                }
                SelectorType::LabelSelector => {
                    compiled += 1;
                    selectors.insert(name, compile(&spec.cluster_selector))
                }
                _ => selectors.remove(&name),
            };
        }
        Self(selectors)
    }

    /// Returns the sets of a cluster with these labels.
    pub fn sets_of(&self, labels: &BTreeMap<String, String>) -> Vec<String> {
        let named = labels
            .get(CLUSTER_SET_LABEL)
            .filter(|name| !name.is_empty());
        let exclusive =
            Some(named.map_or(DEFAULT, String::as_str)).filter(|name| !self.0.contains_key(*name));
        let selecting = self
            .0
            .iter()
            .filter(|(_, selector)| selector.as_ref().is_ok_and(|it| it.matches(labels)));
        let all = selecting.map(|(name, _)| name.as_str()).chain(exclusive);
        all.map(str::to_owned).collect()
    }

    /// Returns the condition of a set with this many clusters.
    pub fn condition(&self, set: &str, clusters: usize, now: Timestamp) -> Condition {
        let (status, reason, message) = match (self.0.get(set), clusters) {
            (Some(Err(error)), _) => (
                Status::True,
                "NoClusterMatched",
                format!("No ManagedCluster selected: {error}"),
            ),
            (_, 0) => (
                Status::True,
                "NoClusterMatched",
                "No ManagedCluster selected".to_owned(),
            ),
            _ => (
                Status::False,
                "ClustersSelected",
                format!("{clusters} ManagedClusters selected"),
            ),
        };
        conditions::new("ClusterSetEmpty", status, reason, message, None, now)
    }
}

fn compile(selector: &ClusterSetSelector) -> Result<Selector, InvalidSet> {
    let labels = selector
        .label_selector
        .as_ref()
        .ok_or(InvalidSet::Missing)?;
    let compiled = Selector::compile("spec.clusterSelector.labelSelector", labels)?;
    if compiled.len() > MAX_REQUIREMENTS {
        return Err(InvalidSet::TooLarge);
    }
    Ok(compiled)
}

/// Returns the condition of a binding.
pub fn binding_condition(set_exists: bool, now: Timestamp) -> Condition {
    let (status, reason) = if set_exists {
        (Status::True, "ClusterSetBound")
    } else {
        (Status::False, "ClusterSetNotFound")
    };
    conditions::new("Bound", status, reason, "", None, now)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn set(name: &str, auto_update: &str, labels: &Value) -> ManagedClusterSet {
        let selector = json!({"selectorType": "LabelSelector", "labelSelector": labels});
        let metadata = json!({"name": name, "annotations": {AUTO_UPDATE: auto_update}});
        serde_json::from_value(json!({"metadata": metadata, "spec": {"clusterSelector": selector}}))
            .unwrap()
    }

    #[test]
    fn a_cluster_is_in_the_set_of_its_label_and_in_those_that_select_it() {
        let edge = json!({"matchLabels": {"tier": "edge"}});
        for (sets, labels, expected) in [
            (vec![], json!({}), "global default"),
            (vec![], json!({CLUSTER_SET_LABEL: "blue"}), "global blue"),
            (
                vec![set("blue", "", &edge)],
                json!({CLUSTER_SET_LABEL: "blue"}),
                "global",
            ),
            (
                vec![set("blue", "", &edge)],
                json!({"tier": "edge"}),
                "blue global default",
            ),
            (vec![set(GLOBAL, "", &edge)], json!({}), "global default"),
            (vec![set(GLOBAL, "false", &edge)], json!({}), "default"),
        ] {
            let labels = serde_json::from_value(labels).unwrap();
            assert_eq!(Membership::new(&sets).sets_of(&labels).join(" "), expected);
        }
    }

    #[test]
    fn the_newest_sets_beyond_the_limit_select_nothing() {
        let sets: Vec<_> = (0..=MAX_SELECTORS)
            .map(|age| {
                let mut set = set(&format!("s{age}"), "", &json!({}));
                let created = Timestamp::from_second(-i64::try_from(age).unwrap()).unwrap();
                set.metadata.creation_timestamp =
                    Some(serde_json::from_value(json!(created)).unwrap());
                set
            })
            .collect();
        let membership = Membership::new(&sets);
        let selected = membership.sets_of(&BTreeMap::new());
        assert_eq!(selected.len(), MAX_SELECTORS + [GLOBAL, DEFAULT].len());
        assert!(!selected.contains(&"s0".to_owned()));
        let message = membership.condition("s0", 0, Timestamp::UNIX_EPOCH).message;
        assert!(message.contains("100 older sets"), "{message}");
    }

    #[test]
    fn an_invalid_selector_selects_nothing_and_says_why() {
        let many: Vec<_> = (0..=MAX_REQUIREMENTS)
            .map(|key| json!({"key": format!("k{key}"), "operator": "DoesNotExist"}))
            .collect();
        for (labels, expected) in [
            (Value::Null, "labelSelector is missing"),
            (
                json!({"matchExpressions": many}),
                "more than 100 requirements",
            ),
            (
                json!({"matchExpressions": [{"key": "a", "operator": "Like"}]}),
                "spec.clusterSelector.labelSelector",
            ),
        ] {
            let membership = Membership::new([&set("a", "", &labels)]);
            assert_eq!(membership.sets_of(&BTreeMap::new()), [GLOBAL, DEFAULT]);
            let message = membership.condition("a", 0, Timestamp::UNIX_EPOCH).message;
            assert!(message.contains(expected), "{message}");
        }
    }
}
