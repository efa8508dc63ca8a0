//! The objects that users write. Each has its version in the annotation `version`.

use muster_api::constants::PAUSED_ANNOTATION;
use serde_json::{Value, json};

use crate::plan::{Contents, Extra, Reference, Settings};

/// The data of every Secret, which is `canary-canary` in Base64.
pub(crate) const CANARY: &str = "Y2FuYXJ5LWNhbmFyeQ";
pub(crate) const SHARED: &str = "shared";
pub(crate) const INVALID: &str = "invalid";
/// The name of the set, and of its Deployment.
pub(crate) const SET: &str = "web";

pub(crate) const PLACEMENT_NAMES: [&str; 2] = [SET, "renamed"];

/// A resource, as the path of its group version and its plural name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Resource(pub(crate) &'static str, pub(crate) &'static str);

pub(crate) const WORKS: Resource =
    Resource("/apis/work.open-cluster-management.io/v1", "manifestworks");
pub(crate) const RECORDS: Resource = Resource(WORKS.0, "appliedmanifestworks");
pub(crate) const SETS: Resource = Resource(
    "/apis/work.open-cluster-management.io/v1alpha1",
    "manifestworkreplicasets",
);
pub(crate) const PLACEMENTS: Resource = Resource(
    "/apis/cluster.open-cluster-management.io/v1beta1",
    "placements",
);
pub(crate) const MANAGED_CLUSTERS: Resource = Resource(
    "/apis/cluster.open-cluster-management.io/v1",
    "managedclusters",
);
pub(crate) const RULES: Resource = Resource("/apis/rules.muster.dev/v1alpha1", "watchrules");
pub(crate) const CRDS: Resource =
    Resource("/apis/apiextensions.k8s.io/v1", "customresourcedefinitions");
pub(crate) const CONFIG_MAPS: Resource = Resource("/api/v1", "configmaps");
pub(crate) const SECRETS: Resource = Resource("/api/v1", "secrets");
pub(crate) const EVENTS: Resource = Resource("/api/v1", "events");
pub(crate) const DEPLOYMENTS: Resource = Resource("/apis/apps/v1", "deployments");
pub(crate) const WIDGETS: Resource = Resource("/apis/example.com/v1", "widgets");

/// The resources that works contain, with their kinds.
pub(crate) const WORKLOADS: [(Resource, &str); 4] = [
    (CONFIG_MAPS, "ConfigMap"),
    (SECRETS, "Secret"),
    (DEPLOYMENTS, "Deployment"),
    (WIDGETS, "Widget"),
];

impl Resource {
    /// Returns the path of the collection. An empty namespace means all, or none.
    pub(crate) fn path(self, namespace: &str) -> String {
        match namespace {
            "" => format!("{}/{}", self.0, self.1),
            _ => format!("{}/namespaces/{namespace}/{}", self.0, self.1),
        }
    }
}

pub(crate) fn cluster_name(cluster: usize) -> String {
    format!("c{cluster}")
}

/// Returns the name of a work, and of its first ConfigMap.
pub(crate) fn work_name(work: usize) -> String {
    format!("w{work}")
}

fn manifest(api_version: &str, kind: &str, name: &str, version: u64) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"namespace": "default",
        "name": name, "annotations": {"version": version.to_string()}}})
}

fn with(mut object: Value, field: &str, value: Value) -> Value {
    object[field] = value;
    object
}

/// Makes a manifest so large that the hub stores its spec apart.
fn enlarged(mut manifest: Value, value: &str) -> Value {
    manifest["metadata"]["annotations"]["text"] = format!("{value}{}", "x".repeat(2_048)).into();
    manifest
}

pub(crate) fn work(name: &str, version: u64, Contents(extras): &Contents) -> Value {
    let config_map = |name: &str, version: u64| {
        let data = json!({"text": version.to_string()});
        with(manifest("v1", "ConfigMap", name, version), "data", data)
    };
    let secret = |name: &str, value: String| {
        with(
            manifest("v1", "Secret", name, version),
            "data",
            json!({"key": value}),
        )
    };
    let second = format!("{name}-second");
    let mut manifests = vec![match version % 2 {
        0 => config_map(name, version),
        _ => enlarged(config_map(name, version), ""),
    }];
    manifests.extend(extras.iter().filter_map(|extra| match extra {
        Extra::SecondObject => Some(config_map(&second, version)),
        Extra::SharedObject => Some(config_map(SHARED, 0)),
        Extra::Secret => Some(secret(name, format!("{CANARY}=="))),
        Extra::InvalidObject => Some(secret(INVALID, format!("{CANARY}!"))),
        Extra::Widget => Some(manifest("example.com/v1", "Widget", name, version)),
        Extra::Watch | Extra::ServerSideApply => None,
    }));
    let strategy = if extras.contains(&Extra::ServerSideApply) {
        json!({"type": "ServerSideApply", "serverSideApply": {"force": true}})
    } else {
        json!({"type": "Update"})
    };
    let without_feedback = |name: &str| {
        json!({"updateStrategy": strategy,
            "resourceIdentifier": {"resource": "configmaps", "namespace": "default", "name": name}})
    };
    let config = |resource: &str, name: &str, paths: Value| {
        let scrape = if extras.contains(&Extra::Watch) {
            "Watch"
        } else {
            "Poll"
        };
        json!({"resourceIdentifier": {"resource": resource, "namespace": "default", "name": name},
            "updateStrategy": strategy, "feedbackScrapeType": scrape,
            "feedbackRules": [{"type": "JSONPaths", "jsonPaths": paths}]})
    };
    let (own, key) = (
        json!([{"name": "version", "path": ".metadata.annotations.version"},
            {"name": "touched", "path": ".metadata.labels.touched"}]),
        json!([{"name": "key", "path": ".data.key"}]),
    );
    json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
    "metadata": {"name": name},
    "spec": {"workload": {"manifests": manifests}, "manifestConfigs": [
        config("configmaps", name, own),
        config("secrets", name, key.clone()),
        config("secrets", INVALID, key),
        without_feedback(&second),
        without_feedback(SHARED),
    ]}})
}

/// Returns a placement of the clusters whose label `selected` has this value.
pub(crate) fn placement(name: &str, selected: &str) -> Value {
    json!({"apiVersion": "cluster.open-cluster-management.io/v1beta1", "kind": "Placement",
        "metadata": {"name": name}, "spec": {"predicates": [{"requiredClusterSelector":
            {"labelSelector": {"matchLabels": {"selected": selected}}}}]}})
}

pub(crate) fn placement_refs(reference: Reference, settings: Settings) -> Value {
    let deadline = if settings.has_deadline { "8s" } else { "24h" };
    let strategy = match settings.max_concurrency {
        Some(limit) => json!({"type": "Progressive",
            "progressive": {"maxConcurrency": limit, "progressDeadline": deadline}}),
        None => json!({"type": "All", "all": {"progressDeadline": deadline}}),
    };
    let name = match reference {
        Reference::Original => PLACEMENT_NAMES[0],
        Reference::Renamed => PLACEMENT_NAMES[1],
        Reference::Mistyped => "wbe",
    };
    json!([{"name": name, "rolloutStrategy": strategy}])
}

pub(crate) fn set(version: u64, healthy: bool, placement_refs: &Value) -> Value {
    let mut template = json!({"metadata": {"labels": {"app": SET}},
        "spec": {"containers": [{"name": SET, "image": format!("web:{version}"),
            "args": ["test -f a && sort <a >b # größe"]}]}});
    if !healthy {
        template["metadata"]["annotations"] =
            json!({"simulator.muster.dev/failure": "never-ready"});
    }
    let spec =
        json!({"replicas": 1, "selector": {"matchLabels": {"app": SET}}, "template": template});
    let deployment = with(
        manifest("apps/v1", "Deployment", SET, version),
        "spec",
        spec,
    );
    // The works of a version are equal, or edits of each other.
    let value = if version.is_multiple_of(2) {
        ""
    } else {
        "${cluster.name}"
    };
    json!({"apiVersion": "work.open-cluster-management.io/v1alpha1",
        "kind": "ManifestWorkReplicaSet", "metadata": {"name": SET},
        "spec": {
            "healthCheck": "WellKnown",
            "substitute": true,
            "placementRefs": placement_refs,
            // The invariants count an offline cluster as one that is in progress.
            "offlinePolicy": "Wait",
            "manifestWorkTemplate": {
                "workload": {"manifests": [enlarged(deployment, value)]},
                "manifestConfigs": [{
                    "resourceIdentifier": {"group": "apps", "resource": "deployments", "namespace": "default", "name": SET},
                    "feedbackScrapeType": "Watch", "feedbackRules": [{"type": "WellKnownStatus"}]}]}}})
}

pub(crate) fn pause(paused: bool) -> Value {
    json!({"metadata": {"annotations": {PAUSED_ANNOTATION: paused.then_some("true")}}})
}

pub(crate) fn rule() -> Value {
    json!({"apiVersion": "rules.muster.dev/v1alpha1", "kind": "WatchRule", "metadata": {"name": "rule"},
        "spec": {"destination": "sink", "rules": [{"resources": ["configmaps"]}]}})
}

pub(crate) fn widget_crd() -> Value {
    json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "widgets.example.com"},
        "spec": {"group": "example.com", "scope": "Namespaced",
            "names": {"plural": "widgets", "kind": "Widget"},
            "versions": [{"name": "v1", "served": true, "storage": true,
                "schema": {"openAPIV3Schema": {"type": "object"}}}]}})
}

/// Reads the fields that the invariants are about. Missing ones are empty or zero.
pub(crate) trait Fields {
    fn text(&self, pointer: &str) -> &str;
    fn number(&self, pointer: &str) -> u64;
    fn list(&self, pointer: &str) -> &[Value];

    fn name(&self) -> &str {
        self.text("/metadata/name")
    }

    fn uid(&self) -> &str {
        self.text("/metadata/uid")
    }

    fn generation(&self) -> u64 {
        self.number("/metadata/generation")
    }

    fn is_deleting(&self) -> bool {
        !self.text("/metadata/deletionTimestamp").is_empty()
    }

    fn version(&self) -> u64 {
        self.number("/metadata/annotations/version")
    }

    fn manifests(&self) -> &[Value] {
        self.list("/spec/workload/manifests")
    }

    /// Returns the version of a work.
    fn spec_version(&self) -> u64 {
        self.manifests().first().map_or(0, Fields::version)
    }

    fn condition(&self, type_: &str) -> &Value {
        let mut all = self.list("/status/conditions").iter();
        all.find(|it| it["type"] == type_).unwrap_or(&Value::Null)
    }

    /// Returns whether a condition has this status for the current generation.
    fn reports(&self, type_: &str, status: &str) -> bool {
        let condition = self.condition(type_);
        condition["status"] == status
            && condition.number("/observedGeneration") == self.generation()
    }

    /// Returns a feedback value of a work's first manifest.
    fn feedback(&self, name: &str) -> u64 {
        let values = self.list("/status/resourceStatus/manifests/0/statusFeedback/values");
        let value = values.iter().find(|it| it["name"] == name);
        value.map_or(0, |it| it.number("/fieldValue/string"))
    }
}

impl Fields for Value {
    fn text(&self, pointer: &str) -> &str {
        self.pointer(pointer)
            .and_then(Self::as_str)
            .unwrap_or_default()
    }

    fn number(&self, pointer: &str) -> u64 {
        let number = self.pointer(pointer).and_then(Self::as_u64);
        number
            .or_else(|| self.text(pointer).parse().ok())
            .unwrap_or_default()
    }

    fn list(&self, pointer: &str) -> &[Value] {
        self.pointer(pointer)
            .and_then(Self::as_array)
            .map_or(&[], Vec::as_slice)
    }
}
