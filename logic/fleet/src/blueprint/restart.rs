//! Restarts the pods of a template's workloads, as `kubectl rollout restart` does.

use serde_json::Value;

/// Annotation on a set: when `muster rollout restart` last restarted its pods. It belongs to the
/// set's revision.
pub const RESTARTED_ANNOTATION: &str = "muster.dev/restartedAt";
/// The annotation that `kubectl rollout restart` sets.
const POD_ANNOTATION: &str = "kubectl.kubernetes.io/restartedAt";

/// Returns whether a manifest is a workload whose pods a restart replaces.
pub fn is_restartable(manifest: &Value) -> bool {
    let kind = manifest["kind"].as_str().unwrap_or_default();
    manifest["apiVersion"] == "apps/v1"
        && matches!(kind, "Deployment" | "StatefulSet" | "DaemonSet")
        && manifest["spec"]["template"]["metadata"].is_object()
}

/// Stamps the pod template of each workload in a work's spec.
pub(super) fn stamp(spec: &mut Value, time: &str) {
    let manifests = spec.pointer_mut("/workload/manifests");
    let manifests = manifests
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten();
    for manifest in manifests.filter(|it| is_restartable(it)) {
        let annotations = &mut manifest["spec"]["template"]["metadata"]["annotations"];
        if annotations.is_null() || annotations.is_object() {
            annotations[POD_ANNOTATION] = time.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_workloads_with_replaceable_pods_are_stamped() {
        let spec = |own: Value| {
            let workload = |version: &str, kind: &str, annotations: Value| {
                json!({"apiVersion": version, "kind": kind,
                    "spec": {"template": {"metadata": {"annotations": annotations}}}})
            };
            let job = workload("batch/v1", "Job", json!({"a": "b"}));
            json!({"workload": {"manifests": [job, workload("apps/v1", "DaemonSet", own), {}]}})
        };
        let mut stamped = spec(json!({"a": "b"}));
        stamp(&mut stamped, "now");
        assert_eq!(stamped, spec(json!({"a": "b", POD_ANNOTATION: "now"})));
    }
}
