//! The status hash that both sides compare during a resync.
//!
//! sdk-go converts the status to a map and hashes its JSON, which has sorted keys. The types below
//! write that JSON directly, so **their fields must stay in alphabetical order**.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use muster_api::work::{FeedbackValue, ManifestCondition, ManifestWorkStatus, ValueType};
use serde::Serialize;

use crate::canonical::hash_of_sorted;

/// Hashes a status in its Kubernetes representation, which differs from the event payload.
pub fn status_hash(status: &ManifestWorkStatus) -> String {
    let manifests = status.resource_status.manifests.iter();
    hash_of_sorted(&Status {
        conditions: conditions(&status.conditions),
        resource_status: Manifests {
            manifests: manifests.map(Manifest::from).collect(),
        },
    })
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Status<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    conditions: Option<Vec<SortedCondition<'a>>>,
    resource_status: Manifests<'a>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct SortedCondition<'a> {
    #[serde(with = "super::time")]
    last_transition_time: &'a Time,
    message: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    observed_generation: Option<i64>,
    reason: &'a str,
    status: &'a str,
    r#type: &'a str,
}

fn conditions(conditions: &[Condition]) -> Option<Vec<SortedCondition<'_>>> {
    let sorted = conditions.iter().map(|condition| SortedCondition {
        last_transition_time: &condition.last_transition_time,
        message: &condition.message,
        observed_generation: condition.observed_generation,
        reason: &condition.reason,
        status: &condition.status,
        r#type: &condition.type_,
    });
    (!conditions.is_empty()).then(|| sorted.collect())
}

#[derive(Serialize)]
struct Manifests<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    manifests: Vec<Manifest<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Manifest<'a> {
    /// Unlike the work's, these are null if there are none.
    conditions: Option<Vec<SortedCondition<'a>>>,
    resource_meta: ResourceMeta<'a>,
    status_feedback: Feedback<'a>,
}

impl<'a> From<&'a ManifestCondition> for Manifest<'a> {
    fn from(manifest: &'a ManifestCondition) -> Self {
        let (meta, values) = (&manifest.resource_meta, &manifest.status_feedback.values);
        Self {
            conditions: conditions(&manifest.conditions),
            resource_meta: ResourceMeta {
                group: &meta.group,
                kind: &meta.kind,
                name: &meta.name,
                namespace: &meta.namespace,
                ordinal: meta.ordinal,
                resource: &meta.resource,
                version: &meta.version,
            },
            status_feedback: Feedback {
                values: values.iter().map(NamedValue::from).collect(),
            },
        }
    }
}

#[derive(Serialize)]
struct ResourceMeta<'a> {
    group: &'a str,
    kind: &'a str,
    name: &'a str,
    namespace: &'a str,
    ordinal: i32,
    resource: &'a str,
    version: &'a str,
}

#[derive(Serialize)]
struct Feedback<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    values: Vec<NamedValue<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct NamedValue<'a> {
    field_value: TypedValue<'a>,
    name: &'a str,
}

impl<'a> From<&'a FeedbackValue> for NamedValue<'a> {
    fn from(FeedbackValue { name, value }: &'a FeedbackValue) -> Self {
        let field_value = TypedValue {
            boolean: value.boolean,
            integer: value.integer,
            json_raw: value.json_raw.as_deref(),
            string: value.string.as_deref(),
            r#type: &value.type_,
        };
        Self { field_value, name }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct TypedValue<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    boolean: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    integer: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    json_raw: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    string: Option<&'a str>,
    r#type: &'a ValueType,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::canonical::canonical_hash;

    #[test]
    fn the_hash_matches_go() {
        let empty = ManifestWorkStatus::default();
        assert_eq!(
            status_hash(&empty),
            "3a4ba43801251ccdf889a3154674d23a35ab996aacfc00de92e61dbb2f5cf189"
        );
    }

    #[test]
    fn every_field_is_hashed_in_sorted_order() {
        let condition = json!({"type": "A", "status": "True", "reason": "R",
            "observedGeneration": 3, "message": "<\"é\u{2028}\n>".repeat(1000),
            "lastTransitionTime": "2026-03-01T10:01:00Z"});
        let meta = json!({"ordinal": 1, "group": "g", "version": "v", "kind": "k",
            "resource": "r", "name": "n", "namespace": "s"});
        let value = json!({"name": "all", "fieldValue": {"type": "String", "string": "a&b",
            "integer": -1, "boolean": false, "jsonRaw": "[1]"}});
        let tree = json!({"conditions": [condition], "resourceStatus": {"manifests": [
            {"resourceMeta": meta, "conditions": [condition], "statusFeedback": {"values": [value]}},
            {"resourceMeta": meta, "conditions": null, "statusFeedback": {}},
        ]}});
        let mut status: ManifestWorkStatus = serde_json::from_value(tree.clone()).unwrap();
        status.conditions[0].last_transition_time.0 += jiff::SignedDuration::from_millis(999);
        assert_eq!(status_hash(&status), canonical_hash(&tree));
    }
}
