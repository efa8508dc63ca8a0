//! Fixtures for the explanation tests.

mod rule;
mod set;
mod work;

use std::collections::BTreeMap;

use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::replicaset::{owner_label, work_name};
use serde_json::{Value, json};

use super::*;

const NOW: &str = "2026-01-02T00:12:00Z";
/// Default creation and transition time.
const SINCE: &str = "2026-01-02T00:00:00Z";

fn condition(type_: &str, status: &str, generation: i64, reason: &str, message: &str) -> Value {
    json!({"type": type_, "status": status, "observedGeneration": generation, "reason": reason,
        "message": message, "lastTransitionTime": SINCE})
}

/// Returns the conditions of a healthy work at generation 1.
fn healthy() -> Vec<Value> {
    vec![
        condition("Applied", "True", 1, "AppliedManifestWorkComplete", "done"),
        condition("Available", "True", 1, "ResourcesAvailable", "there"),
    ]
}

fn template() -> Value {
    json!({"workload": {"manifests": [{"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "a", "namespace": "default"}}]}})
}

/// Builds an up-to-date work of the set `default/web`.
fn work(cluster: &str, conditions: &[Value]) -> Value {
    json!({
        "metadata": {
            "namespace": cluster, "name": work_name("default", "web", "all"), "generation": 1,
            "creationTimestamp": SINCE,
            "labels": {
                "work.open-cluster-management.io/manifestworkreplicaset":
                    owner_label("default", "web"),
                "work.open-cluster-management.io/placementname": "all"}},
        "spec": template(),
        "status": {"conditions": conditions}})
}

fn read(work: &Value) -> FetchedWork {
    FetchedWork::read(serde_json::from_value(work.clone()).unwrap())
}

/// The set `default/web`, its placement `all`, and related objects.
struct Fleet {
    set: Value,
    placement: Option<Value>,
    decisions: Option<Vec<Value>>,
    works: Vec<Value>,
    clusters: BTreeMap<String, Value>,
}

impl Fleet {
    /// Builds a set with these clusters and this status message.
    fn new(clusters: &[&str], message: &str) -> Self {
        let decisions: Vec<Value> = clusters
            .iter()
            .map(|cluster| json!({"clusterName": cluster, "reason": ""}))
            .collect();
        let label = "cluster.open-cluster-management.io/placement";
        let index = "cluster.open-cluster-management.io/decision-group-index";
        Self {
            set: json!({
                "metadata": {"namespace": "default", "name": "web", "generation": 1,
                    "creationTimestamp": SINCE, "annotations": {}},
                "spec": {"placementRefs": [{"name": "all"}], "manifestWorkTemplate": template()},
                "status": {
                    "message": message, "phase": "Progressing",
                    "summary": {"desiredTotal": clusters.len()},
                    "conditions": [
                        condition("Ready", "False", 1, "NotAllClustersAvailable", ""),
                        condition("Progressing", "True", 1, "RollingOutToClusters", "")]}}),
            placement: Some(json!({
                "metadata": {"namespace": "default", "name": "all", "creationTimestamp": SINCE},
                "spec": {},
                "status": {"conditions": [
                    condition("PlacementSatisfied", "True", 1, "AllDecisionsScheduled", "")]}})),
            decisions: Some(vec![json!({
                "metadata": {"name": "all-1", "labels": {label: "all", index: "0"}},
                "status": {"decisions": decisions}})]),
            works: Vec::new(),
            clusters: BTreeMap::new(),
        }
    }

    /// Gives the status a blocker.
    fn blocked(mut self, blocker: &Value) -> Self {
        self.set["status"]["blockers"] = json!([blocker]);
        self
    }

    /// Adds a work.
    fn with_work(mut self, work: Value) -> Self {
        self.works.push(work);
        self
    }

    /// Sets the rollout strategy.
    fn strategy(mut self, strategy: Value) -> Self {
        self.set["spec"]["placementRefs"][0]["rolloutStrategy"] = strategy;
        self
    }

    fn fetched(&self) -> FetchedSet {
        fn parse<T: serde::de::DeserializeOwned>(value: &Value) -> T {
            serde_json::from_value(value.clone()).unwrap()
        }
        let mut set: ManifestWorkReplicaSet = parse(&self.set);
        set.metadata.managed_fields = None;
        let placement = match &self.placement {
            Some(placement) => Lookup::Found(parse(placement)),
            None => Lookup::Missing,
        };
        FetchedSet {
            needs: Vec::new(),
            revisions: None,
            blockers: muster_fleet::replicaset::blockers_of(&set),
            set,
            placements: BTreeMap::from([("all".to_owned(), placement)]),
            decisions: self
                .decisions
                .as_ref()
                .map(|all| all.iter().map(parse).collect()),
            works: self.works.iter().map(read).collect(),
            clusters: self
                .clusters
                .iter()
                .map(|(name, cluster)| (name.clone(), parse(cluster)))
                .collect(),
            now: NOW.parse().unwrap(),
        }
    }

    fn explain(&self) -> Node {
        explain_set(&self.fetched())
    }
}

/// Formats the root cause as node, cluster, state, reason, message and time.
fn cause(root: &Node) -> String {
    let Some(Cause { node, cluster }) = first_cause(root) else {
        return "none".to_owned();
    };
    let since = node.since.map_or_else(
        || "?".to_owned(),
        |since| since.strftime("%H:%M").to_string(),
    );
    format!(
        "{node} @{} {} {}: {} since {since}",
        cluster.unwrap_or("-"),
        node.own_state,
        node.reason,
        node.message
    )
}
