//! Reads Helm's hook annotations (`helm`: `pkg/action/hooks.go`).

use serde_json::Value;

use crate::apply::runs::result;
use muster_contract::annotations::HOOK_VARIANTS_ANNOTATION;
use muster_contract::hook_events::{arm, events, variants, written};

/// Returns whether a manifest is a hook.
pub fn is_hook(manifest: &Value) -> bool {
    written(manifest).is_some()
}

/// Returns whether a hook runs to completion. Any other is done once it exists.
pub fn is_run(manifest: &Value) -> bool {
    manifest["kind"] == "Job" || manifest["kind"] == "Pod"
}

/// Returns whether a hook has a delete policy, such as `hook-succeeded`.
pub fn has_policy(manifest: &Value, policy: &str) -> bool {
    let list = manifest["metadata"]["annotations"]["helm.sh/hook-delete-policy"].as_str();
    let mut policies = list.unwrap_or_default().split(',');
    policies.any(|it| it.trim().eq_ignore_ascii_case(policy))
}

/// Returns whether a live hook has finished in a way after which its own policy deletes it.
pub(super) fn has_served(live: &Value) -> bool {
    match result(live).filter(|_| is_run(live)) {
        Some(Ok(())) => has_policy(live, "hook-succeeded"),
        Some(Err(_)) => has_policy(live, "hook-failed"),
        None => false,
    }
}

pub(super) fn weight(manifest: &Value) -> i64 {
    let weight = manifest["metadata"]["annotations"]["helm.sh/hook-weight"].as_str();
    weight.and_then(|it| it.parse().ok()).unwrap_or(0)
}

/// Returns the manifest of a hook for an event such as `pre-install`, if it has one.
pub fn for_event(manifest: &Value, event: &str) -> Option<Value> {
    let mut own = manifest.clone();
    let annotations = own.pointer_mut("/metadata/annotations")?.as_object_mut()?;
    annotations.remove(HOOK_VARIANTS_ANNOTATION);
    arm(&mut own);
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
    let mut all = [own].into_iter().chain(variants(manifest));
    all.find(|it| events(it).contains(&event) && is_same_object(it))
}
