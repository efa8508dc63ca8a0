//! Decodes object metadata without its managed fields.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{
    ManagedFieldsEntry, ObjectMeta, OwnerReference, Time,
};
use serde::{Deserialize, Deserializer};

#[derive(Deserialize)]
#[serde(remote = "ObjectMeta", rename_all = "camelCase")]
#[allow(dead_code, reason = "it only tells serde how to build an `ObjectMeta`")]
struct Lean {
    annotations: Option<BTreeMap<String, String>>,
    creation_timestamp: Option<Time>,
    deletion_grace_period_seconds: Option<i64>,
    deletion_timestamp: Option<Time>,
    finalizers: Option<Vec<String>>,
    generate_name: Option<String>,
    generation: Option<i64>,
    labels: Option<BTreeMap<String, String>>,
    #[serde(skip)]
    managed_fields: Option<Vec<ManagedFieldsEntry>>,
    name: Option<String>,
    namespace: Option<String>,
    owner_references: Option<Vec<OwnerReference>>,
    resource_version: Option<String>,
    self_link: Option<String>,
    uid: Option<String>,
}

/// Decodes metadata and skips its managed fields, which cost more than all the rest. Use it with
/// `#[serde(deserialize_with)]`.
///
/// # Errors
///
/// Fails if a field has the wrong type.
pub fn without_managed_fields<'de, D: Deserializer<'de>>(from: D) -> Result<ObjectMeta, D::Error> {
    Lean::deserialize(from)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_managed_fields_are_skipped() {
        let time = "2026-03-01T10:00:00Z";
        let json = json!({
            "annotations": {"a": "b"}, "creationTimestamp": time, "deletionTimestamp": time,
            "deletionGracePeriodSeconds": 0, "finalizers": ["f"], "generateName": "w-",
            "generation": 2, "labels": {"c": "d"}, "name": "w-1", "namespace": "n",
            "ownerReferences": [{"apiVersion": "v1", "kind": "K", "name": "o", "uid": "1"}],
            "resourceVersion": "7", "selfLink": "/w", "uid": "2",
            "managedFields": [{"manager": "m", "fieldsV1": {"f:spec": {}}}],
        });
        let mut expected = ObjectMeta::deserialize(&json).unwrap();
        assert!(expected.managed_fields.take().is_some());
        assert_eq!(without_managed_fields(&json).unwrap(), expected);
    }
}
