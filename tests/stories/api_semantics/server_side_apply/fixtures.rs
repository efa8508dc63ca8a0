//! Fixtures for the stories in this directory.

use anyhow::{Context, Result, ensure};
use serde_json::{Map, Value, json};

use super::super::fixtures::text;
use crate::support::{Answer, Cluster};

pub(super) const APPLY: &str = "application/apply-patch+yaml";

/// Applies an object; `query` starts with the manager, as in `m&force=true`.
pub(super) async fn apply(
    hub: &Cluster,
    path: &str,
    query: &str,
    object: &Value,
) -> Result<Answer> {
    hub.rest()
        .send(
            http::Method::PATCH,
            &format!("{path}?fieldManager={query}"),
            Some(APPLY),
            Some(object),
        )
        .await
}

/// The fields of each manager, by `manager operation` and, if any, the subresource.
pub(super) fn owners(object: &Value) -> Result<Map<String, Value>> {
    let entries = object
        .pointer("/metadata/managedFields")
        .and_then(Value::as_array)
        .map_or(&[][..], Vec::as_slice);
    let mut owners = Map::new();
    for entry in entries {
        ensure!(entry["fieldsType"] == "FieldsV1", "{entry}");
        let mut name = format!(
            "{} {}",
            text(entry, "/manager")?,
            text(entry, "/operation")?
        );
        if let Some(subresource) = entry.get("subresource") {
            name = format!("{name} {}", subresource.as_str().context("no text")?);
        }
        owners.insert(name, entry["fieldsV1"].clone());
    }
    Ok(owners)
}

/// Asserts exactly these owners.
pub(super) fn owned_by(object: &Value, expected: &Value) -> Result<()> {
    let owners = Value::Object(owners(object)?);
    ensure!(owners == *expected, "owned by {owners}\nand not {expected}");
    Ok(())
}

pub(super) async fn config_maps(hub: &Cluster) -> Result<String> {
    Ok(format!(
        "/api/v1/namespaces/{}/configmaps",
        hub.namespace().await?
    ))
}

/// A `ConfigMap` called `a`.
pub(super) fn data(data: &Value) -> Value {
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "a" }, "data": data })
}

/// A Deployment called `a` with two containers.
pub(super) fn deployment(replicas: u32) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "a" },
        "spec": {
            "replicas": replicas,
            "selector": { "matchLabels": { "app": "a" } },
            "template": {
                "metadata": { "labels": { "app": "a" } },
                "spec": { "containers": [
                    { "name": "one", "image": "one:1" }, { "name": "two", "image": "two:1" },
                ] },
            },
        },
    })
}
