//! Reads Helm's hook annotations (`helm`: `pkg/action/hooks.go`).

use serde_json::Value;

use crate::annotations::HOOK_VARIANTS_ANNOTATION;

fn lists(manifest: &Value, key: &str, word: &str) -> bool {
    let list = manifest["metadata"]["annotations"][key].as_str();
    let mut words = list.unwrap_or_default().split(',');
    words.any(|it| it.trim().eq_ignore_ascii_case(word))
}

/// Returns whether a manifest is a hook.
pub fn is_hook(manifest: &Value) -> bool {
    manifest["metadata"]["annotations"]["helm.sh/hook"].is_string()
}

/// Returns whether a hook runs to completion. Any other is done once it exists.
pub fn is_run(manifest: &Value) -> bool {
    manifest["kind"] == "Job" || manifest["kind"] == "Pod"
}

/// Returns whether a hook has a delete policy, such as `hook-succeeded`.
pub fn has_policy(manifest: &Value, policy: &str) -> bool {
    lists(manifest, "helm.sh/hook-delete-policy", policy)
}

pub(super) fn weight(manifest: &Value) -> i64 {
    let weight = manifest["metadata"]["annotations"]["helm.sh/hook-weight"].as_str();
    weight.and_then(|it| it.parse().ok()).unwrap_or(0)
}

/// Returns the manifest of a hook for an event such as `pre-install`, if it has one.
pub fn for_event(manifest: &Value, event: &str) -> Option<Value> {
    let mut own = manifest.clone();
    let annotations = own.pointer_mut("/metadata/annotations")?.as_object_mut()?;
    let variants = annotations.remove(HOOK_VARIANTS_ANNOTATION);
    let variants = variants.and_then(|it| serde_json::from_str::<Vec<Value>>(it.as_str()?).ok());
    let is_same_object = |it: &Value| {
        let fields = [
            "/apiVersion",
            "/kind",
            "/metadata/namespace",
            "/metadata/name",
        ];
        fields
            .iter()
            .all(|at| it.pointer(at) == manifest.pointer(at))
    };
    let mut all = [own].into_iter().chain(variants.unwrap_or_default());
    all.find(|it| lists(it, "helm.sh/hook", event) && is_same_object(it))
}
