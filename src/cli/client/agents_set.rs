//! Recognizes the set that `muster upgrade agents` writes.

use muster_api::set::ManifestWorkReplicaSet;
use serde_json::Value;

/// Returns the manifest of a set that upgrades agents.
pub(super) fn agent_manifest(set: &ManifestWorkReplicaSet) -> Option<Value> {
    let [only] = &set.spec.manifest_work_template.workload.manifests[..] else {
        return None;
    };
    let only: Value = serde_json::from_str(only.as_json()).ok()?;
    (only["kind"] == "Deployment" && only["spec"]["selector"].is_null()).then_some(only)
}
