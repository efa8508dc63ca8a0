//! The fields that muster adds to the spec of a ManifestWorkReplicaSet.
//!
//! OCM's CRD prunes them. So each can also be given as the annotation `muster.dev/<field>`, with
//! JSON for lists and objects. [`crate::set::SetOptions`] has them all.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::schema;

/// Precedes the name of a field in the key of its annotation.
pub const ANNOTATION_PREFIX: &str = "muster.dev/";

/// Gives a Secret among the manifests the data of a Secret on the hub.
#[derive(JsonSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretRef {
    /// The name of the Secret in the set's namespace.
    #[schemars(length(max = 253))]
    pub name: String,

    /// The manifest that gets its entries.
    pub target: SecretTarget,

    /// The entries in which variables are replaced, each with the variables that its text has.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub variables: BTreeMap<String, String>,
}

/// Names a Secret as the template spells it.
#[derive(JsonSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretTarget {
    /// Its name.
    pub name: String,

    /// Its namespace. If unset, any namespace matches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

/// Holds back a change of selection that would remove a set from many clusters.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MassRemoval {
    /// A removal waits if it affects at least this many clusters, and more than `percent`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_clusters: Option<u32>,

    /// A removal waits if it affects more than this share of the set's clusters, and at least
    /// `minClusters`. With 100, none waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 100))]
    pub percent: Option<u32>,

    /// How long it waits, such as `10m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<String>,

    /// Whether it waits for an approval, however long that takes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub require_approval: Option<bool>,
}

string_enum! {
    /// Whose hook annotations order the manifests.
    pub enum Hooks {
        /// Hooks are manifests like any other, as in OCM.
        None = "None",
        /// Helm's install and upgrade hooks run in their order.
        Helm = "Helm",
    }
    default None
}

/// An annotation with a value that its field does not accept.
#[derive(Debug, thiserror::Error)]
#[error("annotation {ANNOTATION_PREFIX}{field}: {source}")]
pub struct AnnotationError {
    field: &'static str,
    source: serde_json::Error,
}

pub(crate) fn or_annotation<T: DeserializeOwned>(
    value: Option<T>,
    field: &'static str,
    annotations: &BTreeMap<String, String>,
) -> Result<Option<T>, AnnotationError> {
    let (None, Some(text)) = (
        &value,
        annotations.get(&format!("{ANNOTATION_PREFIX}{field}")),
    ) else {
        return Ok(value);
    };
    let parsed = match text.trim() {
        text @ ("true" | "false") => serde_json::from_str(text),
        text if text.starts_with(['[', '{']) => serde_json::from_str(text),
        text => Ok(Value::from(text)),
    };
    parsed
        .and_then(serde_json::from_value)
        .map_err(|source| AnnotationError { field, source })
}

string_enum! {
    /// When a cluster has succeeded.
    pub enum HealthCheck {
        /// Once its objects exist, as in OCM.
        Applied = "Applied",
        /// Once its objects are healthy by the rules for their kinds.
        WellKnown = "WellKnown",
    }
    default Applied
}

string_enum! {
    /// What happens to a rollout that fails.
    pub enum OnFailure {
        /// No further cluster gets the template.
        Stop = "Stop",
        /// The clusters that got it also return to the last good revision.
        Rollback = "Rollback",
    }
}

string_enum! {
    /// What a rollout does about a cluster whose agent is offline.
    pub enum OfflinePolicy {
        /// It waits for the cluster until its deadline, as in OCM.
        Wait = "Wait",
        /// It goes on, and the cluster catches up when it returns.
        CatchUp = "CatchUp",
        /// Like CatchUp, but a cluster that goes offline during its turn keeps its deadline.
        CatchUpIfNotStarted = "CatchUpIfNotStarted",
    }
    default Wait
}

string_enum! {
    /// The order in which clusters return to an earlier revision.
    pub enum RollbackOrder {
        /// In the steps of the rollout, last first.
        Reverse = "Reverse",
        /// All at once.
        AtOnce = "AtOnce",
    }
    default Reverse
}

string_enum! {
    /// Whether a work takes over an object that exists and belongs to no work.
    pub enum AdoptionPolicy {
        /// It does not.
        Never = "Never",
        /// Only if the object already has every field of the manifest.
        IfEqual = "IfEqual",
        /// It does, as in OCM.
        Always = "Always",
    }
    default Always
}

/// Some clusters of a decision group that go before the others, as a group of their own.
#[derive(JsonSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SizedStage {
    /// The name by which gates and approvals know it.
    #[schemars(length(max = 63))]
    pub name: String,

    /// How many clusters it has, as a number or as a percentage of that decision group.
    #[schemars(schema_with = "schema::count_or_percent")]
    pub clusters: IntOrString,

    /// The name of the decision group. Defaults to the clusters that no named group has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub group: Option<String>,
}

/// Holds back the clusters behind it. It has either `before` or `after`.
#[derive(JsonSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Gate {
    /// What opens the gate.
    #[serde(rename = "type")]
    pub type_: GateType,

    /// The decision group that waits for the gate: a name, an index, or `*` for each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<String>,

    /// The decision group that the gate follows: a name, an index, or `*` for each.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,

    /// The placement of that group. Defaults to every placement of the set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub placement: Option<String>,

    /// For Condition: CEL over `summary`, `conditions` and `feedback`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub expression: Option<String>,

    /// For Soak: how long the earlier groups must have been finished, such as `30m`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration: Option<String>,

    /// For Window: when clusters may start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub window: Option<TimeWindow>,

    /// How long the rollout may wait here before it fails, such as `24h`. If unset, it waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<String>,
}

string_enum! {
    /// What opens a gate.
    pub enum GateType {
        /// An approval.
        Manual = "Manual",
        /// An expression that is true.
        Condition = "Condition",
        /// Time since the earlier groups have finished.
        Soak = "Soak",
        /// The time of day.
        Window = "Window",
    }
}

/// A time of day on some days of the week.
#[derive(JsonSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TimeWindow {
    /// The days on which it opens, such as `Mon`. Defaults to all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 7), extend("x-kubernetes-list-type" = "atomic"))]
    pub days: Vec<String>,

    /// When it opens, such as `22:00`. A window with `except` and no times is open all day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,

    /// When it closes. A time that is not after the start is on the next day.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<String>,

    /// The dates on which it stays closed, such as `2027-01-01` or `2027-12-20..2027-12-27`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub except: Vec<String>,

    /// A name such as `Europe/Berlin`. Defaults to UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time_zone: Option<String>,
}

/// Patches one manifest for the clusters with certain labels. It has one of the two patches.
#[derive(JsonSchema, Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Override {
    /// The labels of the ManagedClusters. If unset, all clusters match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::label_selector")]
    pub cluster_selector: Option<LabelSelector>,

    /// The manifest to patch.
    pub target: OverrideTarget,

    /// Operations of a JSON patch (RFC 6902).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::any_objects")]
    pub json_patch: Option<Vec<Value>>,

    /// A strategic merge patch. The lists of custom kinds are replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::any_object")]
    pub strategic_merge: Option<Value>,
}

/// Names a manifest as the template spells it.
#[derive(JsonSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OverrideTarget {
    /// Its kind.
    pub kind: String,

    /// Its name.
    pub name: String,

    /// Its namespace. If unset, any namespace matches.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::set::SetOptions;

    fn annotated(fields: &Value) -> BTreeMap<String, String> {
        let text = |value: &Value| {
            value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned)
        };
        let fields = fields.as_object().unwrap().iter();
        fields
            .map(|(name, value)| (format!("muster.dev/{name}"), text(value)))
            .collect()
    }

    #[test]
    fn every_field_has_an_annotation_and_wins_over_it() {
        let fields = json!({
            "healthCheck": "WellKnown", "onFailure": "Stop", "rollbackOrder": "AtOnce",
            "adoptionPolicy": "Never", "gates": [{"type": "Manual", "after": "canary"}],
            "substitute": true, "updateStrategy": {"type": "ServerSideApply"}, "hooks": "Helm",
            "secretRefs": [{"name": "a", "target": {"name": "b"}}],
            "growingWaves": true, "sizedStages": [{"name": "first", "clusters": "10%"}],
            "protectData": true, "takeOver": true, "offlinePolicy": "CatchUp",
            "parts": ["a"], "dependsOn": ["b"], "massRemoval": {"requireApproval": true},
            "overrides": [{"target": {"kind": "K", "name": "n"}, "strategicMerge": {"a": 1}}]});
        let schema = schema::structural::<SetOptions>();
        let names = |value: &Value| {
            value
                .as_object()
                .unwrap()
                .keys()
                .cloned()
                .collect::<Vec<_>>()
        };
        assert_eq!(names(&schema["properties"]), names(&fields));
        let read =
            |options: SetOptions| options.with_annotations(Some(&annotated(&fields))).unwrap();
        assert_eq!(json!(read(SetOptions::default())), fields);
        let own = SetOptions {
            substitute: Some(false),
            ..SetOptions::default()
        };
        assert_eq!(read(own).substitute, Some(false));
    }

    #[test]
    fn an_invalid_annotation_is_named() {
        for fields in [json!({"gates": "[{"}), json!({"gates": "Manual"})] {
            let error = SetOptions::default().with_annotations(Some(&annotated(&fields)));
            let error = error.unwrap_err().to_string();
            assert!(
                error.starts_with("annotation muster.dev/gates: "),
                "{error}"
            );
        }
    }
}
