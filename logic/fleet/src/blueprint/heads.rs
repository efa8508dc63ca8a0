//! Reads which objects a spec has, and skips their content.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Spec {
    workload: Workload,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Workload {
    manifests: Vec<Head>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Head {
    api_version: Value,
    kind: Value,
    metadata: Value,
}

/// Returns a spec in which only `apiVersion`, `kind` and `metadata` of the manifests count.
pub(crate) fn heads(spec: &RawValue) -> serde_json::Result<Value> {
    match serde_json::from_str::<Spec>(spec.get()) {
        Ok(heads) => serde_json::to_value(heads),
        Err(_) => serde_json::from_str(spec.get()),
    }
}
