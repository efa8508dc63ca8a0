//! Keeps the objects that leave one work of a large set, until another has taken them over.
//!
//! An agent deletes an object that no work owns. So a departing object stays in its old work as a stub
//! with the strategy `ReadOnly`, which every agent understands. muster's agent needs no stub.

use std::collections::HashSet;

use muster_api::conditions::{FALSE, find};
use muster_api::constants as names;
use muster_api::work::{ManifestResourceMeta, ManifestWorkStatus};
use muster_contract::annotations::HEALTH_ANNOTATION;
use serde_json::{Value, json};

/// The objects that a work holds and its next spec does not name.
#[derive(Debug)]
pub struct Departing<'a>(Vec<&'a ManifestResourceMeta>);

impl<'a> Departing<'a> {
    /// Compares the objects that may exist according to a work's status with its next spec.
    pub fn find(status: &'a ManifestWorkStatus, spec: &Value) -> Self {
        let manifests = spec["workload"]["manifests"].as_array();
        let wanted: HashSet<_> = manifests.into_iter().flatten().map(identity).collect();
        let is_wanted = |it: &ManifestResourceMeta| {
            let is_same = |(group, kind, name, namespace): &(&str, &str, &str, &str)| {
                (*group, *kind, *name) == (&*it.group, &*it.kind, &*it.name)
                    && (namespace.is_empty() || it.namespace.is_empty())
            };
            // The agent drops the namespace of a cluster-scoped object, and supplies a missing one.
            wanted.contains(&(&*it.group, &*it.kind, &*it.name, &*it.namespace))
                || wanted.iter().any(is_same)
        };
        let existing = status.resource_status.manifests.iter().filter(|it| {
            // An unknown status counts as existing, because the agent may be unable to reach its cluster.
            find(&it.conditions, names::MANIFEST_AVAILABLE).is_some_and(|it| it.status != FALSE)
                && !it.resource_meta.resource.is_empty()
        });
        // A Job may be removed at any time, and then its stub would fail.
        let lasting = existing
            .map(|it| &it.resource_meta)
            .filter(|it| (&*it.group, &*it.kind) != ("batch", "Job"));
        Self(lasting.filter(|it| !is_wanted(it)).collect())
    }

    /// Keeps only the objects that a rollback must not delete.
    #[must_use]
    pub fn with_data(mut self) -> Self {
        self.0.retain(|it| {
            matches!(
                (&*it.group, &*it.kind),
                (
                    "",
                    "Namespace" | "PersistentVolumeClaim" | "PersistentVolume"
                ) | ("apiextensions.k8s.io", "CustomResourceDefinition")
            )
        });
        self
    }

    /// Returns whether there are none.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds their stubs to a spec.
    pub fn hold_in(&self, spec: &mut Value) {
        let mut configs = Vec::new();
        for it in &self.0 {
            let version = [&*it.group, &*it.version].join("/");
            let mut stub = json!({"apiVersion": version.trim_start_matches('/'), "kind": it.kind,
                "metadata": {"name": it.name, "annotations": {HEALTH_ANNOTATION: "ignore"}}});
            if !it.namespace.is_empty() {
                stub["metadata"]["namespace"] = json!(it.namespace);
            }
            match &mut spec["workload"]["manifests"] {
                Value::Array(manifests) => manifests.push(stub),
                absent => *absent = json!([stub]),
            }
            configs.push(json!({"updateStrategy": {"type": "ReadOnly"}, "resourceIdentifier":
                {"group": it.group, "resource": it.resource, "namespace": it.namespace, "name": it.name}}));
        }
        // The first entry that matches decides.
        if let Value::Array(others) = spec["manifestConfigs"].take() {
            configs.extend(others);
        }
        spec["manifestConfigs"] = configs.into();
    }
}

/// Returns group, kind, name and namespace.
fn identity(manifest: &Value) -> (&str, &str, &str, &str) {
    let text = |pointer| {
        let value = manifest.pointer(pointer).and_then(Value::as_str);
        value.unwrap_or_default()
    };
    let group = text("/apiVersion").rsplit_once('/').unwrap_or_default().0;
    let (name, namespace) = (text("/metadata/name"), text("/metadata/namespace"));
    (group, text("/kind"), name, namespace)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lasting_objects_that_exist_and_leave_get_a_stub() {
        let entry = |group: &str, kind: &str, namespace: &str, name: &str, exists: &str| {
            json!({"resourceMeta": {"ordinal": 0, "group": group, "version": "v1", "kind": kind,
                    "resource": kind.to_lowercase() + "s", "namespace": namespace, "name": name},
                "conditions": [{"type": "Available", "status": exists, "reason": "R", "message": "",
                    "lastTransitionTime": "2026-01-01T00:00:00Z"}]})
        };
        let status = json!({"resourceStatus": {"manifests": [
            entry("", "ConfigMap", "a", "stays", "True"),
            entry("", "ConfigMap", "b", "stays", "True"),
            entry("x.io", "Global", "", "stays", "True"),
            entry("", "ConfigMap", "a", "absent", "False"),
            entry("batch", "Job", "a", "once", "True"),
            entry("", "Namespace", "", "a", "True")]}});
        let status = serde_json::from_value(status).unwrap();
        let metadata = json!({"namespace": "a", "name": "stays"});
        let mut spec = json!({"manifestConfigs": [{"own": true}], "workload": {"manifests": [
            {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata},
            {"apiVersion": "x.io/v2", "kind": "Global", "metadata": metadata}]}});
        assert_eq!(Departing::find(&status, &spec).with_data().0.len(), 1);
        Departing::find(&status, &spec).hold_in(&mut spec);
        let stubs = &spec["workload"]["manifests"].as_array().unwrap()[2..];
        assert_eq!(
            stubs.iter().map(identity).collect::<Vec<_>>(),
            [("", "ConfigMap", "stays", "b"), ("", "Namespace", "a", "")]
        );
        let configs = &spec["manifestConfigs"];
        assert_eq!(configs[1]["resourceIdentifier"]["resource"], "namespaces");
        assert_eq!(configs[1]["updateStrategy"]["type"], "ReadOnly");
        assert_eq!(configs[2]["own"], true);
    }
}
