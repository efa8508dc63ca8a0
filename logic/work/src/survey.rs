//! Finds out, through OCM's agent, which objects exist already.
//!
//! That agent overwrites whatever has the name of a manifest, and deletes it with the work. It knows no
//! dry run, but it reports on objects that a work only reads.

use muster_api::conditions::{TRUE, find};
use muster_api::constants::{DEFAULT_FIELD_MANAGER, MANIFEST_APPLIED, MANIFEST_AVAILABLE};
use muster_api::work::{ManifestCondition, ManifestWorkStatus};
use serde_json::{Value, json};

use crate::protection::has_kept_values;
use crate::stand_ins::identifiers;
use muster_contract::consent::object_key;
use muster_contract::manifest::Gvk;

/// The name of the value that has the first field manager of an object.
const WRITER: &str = "writer";

/// Returns whether a field manager is that of a work agent. OCM's updates have the name of its program.
fn is_of_a_work(manager: &str) -> bool {
    manager.starts_with(DEFAULT_FIELD_MANAGER)
        || ["work", "registration-operator"].contains(&manager)
}

/// Returns whether a work could harm an existing object with this manifest.
pub fn includes(manifest: &Value) -> bool {
    Gvk::of(manifest).kind != "Namespace" && !has_kept_values(manifest)
}

/// Returns the spec of a work that reads the objects of these manifests.
pub fn spec(manifests: &[&Value]) -> Value {
    let stub = |it: &&Value| {
        let mut metadata = it["metadata"].as_object().cloned().unwrap_or_default();
        metadata.retain(|field, _| field == "name" || field == "namespace");
        // If the hub has guessed the resource name wrongly, `ReadOnly` does not match and the agent
        // writes the stub. This invalid label makes that write fail.
        metadata.insert(
            "labels".to_owned(),
            json!({"muster.dev/survey": "not to be written"}),
        );
        json!({"apiVersion": it["apiVersion"], "kind": it["kind"], "metadata": metadata})
    };
    let path = json!({"name": WRITER, "path": ".metadata.managedFields[0].manager"});
    let configs = manifests
        .iter()
        .flat_map(|it| identifiers(it, &[]))
        .map(|identifier| {
            json!({"resourceIdentifier": identifier, "updateStrategy": {"type": "ReadOnly"},
            "feedbackRules": [{"type": "JSONPaths", "jsonPaths": [path]}]})
        });
    json!({"workload": {"manifests": manifests.iter().map(stub).collect::<Value>()},
        "manifestConfigs": configs.collect::<Value>()})
}

/// An object that exists.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Existing {
    /// Its kind, namespace and name.
    pub key: String,
    /// Whether it comes from something else than a work.
    pub is_foreign: bool,
}

/// Returns the objects that exist, once the agent has looked.
pub fn existing(status: &ManifestWorkStatus) -> Option<Vec<Existing>> {
    let entries = &status.resource_status.manifests;
    let is_open = |it: &ManifestCondition| {
        find(&it.conditions, MANIFEST_AVAILABLE).is_none()
            && find(&it.conditions, MANIFEST_APPLIED).is_none_or(|it| it.status == TRUE)
    };
    if entries.is_empty() || entries.iter().any(is_open) {
        return None;
    }
    let is_there = |it: &&ManifestCondition| {
        find(&it.conditions, MANIFEST_AVAILABLE).is_some_and(|it| it.status == TRUE)
    };
    let all = entries.iter().filter(is_there).map(|it| {
        let values = it.status_feedback.values.iter();
        let mut writers = values.flat_map(|it| &it.value.string);
        let meta = &it.resource_meta;
        let gvk = Gvk {
            group: &meta.group,
            version: &meta.version,
            kind: &meta.kind,
        };
        Existing {
            key: object_key(gvk, &meta.namespace, &meta.name),
            is_foreign: !writers.any(|it| is_of_a_work(it)),
        }
    });
    Some(all.collect())
}
