//! A ManifestWorkReplicaSet as the hub and the commands see it.
//!
//! The types in `muster-api` are published, so their status cannot get another field. They are a view
//! of these: the same JSON, without `status.blockers`.

use std::borrow::Cow;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use kube::Resource;
use muster_api::blockers::Blocker;
use muster_api::null_as_default;
use muster_api::replicaset::{
    ManifestWorkReplicaSetSummary, PlacementSummary, ReplicaSetPhase, ResourceFeedback,
    RolloutStatus,
};
use muster_api::set::{ManifestWorkReplicaSet as Published, ManifestWorkReplicaSetSpec};
use serde::ser::SerializeMap;
use serde::{Deserialize, Serialize, Serializer};

/// A set with its whole status.
#[derive(Debug, Clone, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct ManifestWorkReplicaSet {
    /// The metadata.
    pub metadata: ObjectMeta,
    /// The spec. Its options can grow, so it is the published one.
    pub spec: ManifestWorkReplicaSetSpec,
    /// The status, once a hub has written one.
    pub status: Option<SetStatus>,
}

/// The status of a set. The CRD describes its fields.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SetStatus {
    /// The conditions.
    #[serde(
        deserialize_with = "null_as_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub conditions: Vec<Condition>,
    /// Counts over all works.
    pub summary: ManifestWorkReplicaSetSummary,
    /// Counts by placement.
    #[serde(deserialize_with = "null_as_default", rename = "placementSummary")]
    pub placements_summary: Vec<PlacementSummary>,
    /// Absent while no cluster is selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<ReplicaSetPhase>,
    /// A human-readable summary.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The feedback of the works, summed up.
    #[serde(
        deserialize_with = "null_as_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    pub feedback: Vec<ResourceFeedback>,
    /// The generation that it describes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// Where the rollout is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutStatus>,
    /// What holds the set up. Absent with a hub or a CRD from before release 0.4.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blockers: Option<Vec<Blocker>>,
}

impl Resource for ManifestWorkReplicaSet {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind(dt: &()) -> Cow<'_, str> {
        Published::kind(dt)
    }

    fn group(dt: &()) -> Cow<'_, str> {
        Published::group(dt)
    }

    fn version(dt: &()) -> Cow<'_, str> {
        Published::version(dt)
    }

    fn plural(dt: &()) -> Cow<'_, str> {
        Published::plural(dt)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl Serialize for ManifestWorkReplicaSet {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut object = serializer.serialize_map(None)?;
        object.serialize_entry("apiVersion", &Self::api_version(&()))?;
        object.serialize_entry("kind", &Self::kind(&()))?;
        object.serialize_entry("metadata", &self.metadata)?;
        object.serialize_entry("spec", &self.spec)?;
        if let Some(status) = &self.status {
            object.serialize_entry("status", status)?;
        }
        object.end()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde::de::DeserializeOwned;
    use serde_json::{Map, Value, json};

    use super::*;

    fn whole_status() -> Map<String, Value> {
        let time = "2026-01-01T00:00:00Z";
        let summary = json!(ManifestWorkReplicaSetSummary::default());
        let status = json!({
            "conditions": [{"type": "Ready", "status": "True", "reason": "R", "message": "",
                "lastTransitionTime": time}],
            "summary": summary, "phase": "Ready", "message": "3/3", "observedGeneration": 2,
            "placementSummary": [{"name": "p", "availableDecisionGroups": "1", "summary": summary}],
            "feedback": [{"group": "", "resource": "pods", "name": "a", "namespace": "b"}],
            "rollout": RolloutStatus::default(),
            "blockers": [{"reason": "AgentOffline", "name": "c1", "message": "", "since": time}]});
        serde_json::from_value(status).unwrap()
    }

    fn through<T: Serialize + DeserializeOwned>(set: &Value) -> Value {
        json!(serde_json::from_str::<T>(&set.to_string()).unwrap())
    }

    #[test]
    fn the_status_has_exactly_the_fields_of_the_crd() {
        let crd = json!(muster_api::crds::definition::<Published>());
        let schema = &crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        let fields = schema["properties"]["status"]["properties"].as_object();
        let sorted = |fields: &Map<String, Value>| {
            let names = fields.keys().cloned();
            names.collect::<std::collections::BTreeSet<_>>()
        };
        assert_eq!(sorted(fields.unwrap()), sorted(&whole_status()));
        let set = json!({"status": whole_status()});
        let written = through::<ManifestWorkReplicaSet>(&set);
        assert_eq!(written["status"], set["status"]);
    }

    proptest! {
        #[test]
        fn the_published_set_is_the_same_without_blockers(
            kept in prop::collection::vec(any::<bool>(), 9),
            has_status: bool,
        ) {
            let fields = whole_status().into_iter().zip(kept);
            let status: Map<_, _> = fields.filter(|it| it.1).map(|it| it.0).collect();
            let manifest = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "ä && <"}});
            let set = json!({
                "metadata": {"name": "web"},
                "spec": {"onFailure": "Rollback", "placementRefs": [{"name": "p"}],
                    "manifestWorkTemplate": {"workload": {"manifests": [manifest]}}},
                "status": has_status.then_some(status)});
            let (mut own, published) =
                (through::<ManifestWorkReplicaSet>(&set), through::<Published>(&set));
            prop_assert_eq!(&through::<Published>(&own), &published);
            prop_assert_eq!(&through::<ManifestWorkReplicaSet>(&published), &published);
            if let Some(Value::Object(status)) = own.get_mut("status") {
                status.remove("blockers");
            }
            prop_assert_eq!(own, published);
        }
    }
}
