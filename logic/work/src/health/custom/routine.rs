//! The states of a custom resource that look unhealthy, and are what its manifest asks for.

use crate::health::object::Object;
use crate::protection::{is_of_a_work, writers};
use muster_contract::manifest::Gvk;

/// The flags in a spec that stop its operator.
const PAUSES: [&str; 4] = ["pause", "paused", "suspend", "suspended"];
/// The annotations that do, without their prefixes.
const PAUSE_ANNOTATIONS: [&str; 2] = ["pause-reconciliation", "paused"];

/// Returns whether its manifest stops its operator, which then leaves the status as it is.
pub(in crate::health) fn is_suspended(object: Object<'_>) -> bool {
    // A pause by hand holds a release back.
    let is_in_manifest = |path: &[&str]| {
        let has_field = |writer: &serde_json::Value| {
            let steps = path.iter().map(|it| format!("f:{it}"));
            !(steps.fold(&writer["fieldsV1"], |parent, step| &parent[step])).is_null()
        };
        let mut all = writers(object.0).peekable();
        all.peek().is_none() || all.any(|it| is_of_a_work(it) && has_field(it))
    };
    let by_flag = |name: &&str| object.0["spec"][name] == true && is_in_manifest(&["spec", name]);
    let annotations = object.0["metadata"]["annotations"].as_object();
    // Strimzi names no generation for an object that was created paused.
    let is_born_paused = object.integer("/metadata/generation") == Some(1)
        && object
            .condition_at("ReconciliationPaused", "True")
            .is_some();
    is_born_paused
        || PAUSES.iter().any(by_flag)
        || annotations.into_iter().flatten().any(|(key, value)| {
            let name = key.split_once('/').map(|it| it.1);
            value == "true"
                && name.is_some_and(|it| PAUSE_ANNOTATIONS.contains(&it))
                && is_in_manifest(&["metadata", "annotations", key])
        })
}

/// Returns whether Flux is repeating a reconciliation of this generation. It sets `Reconciling` at each
/// interval, and `observedGeneration` only once it has succeeded or stalled.
pub(in crate::health) fn is_repeating(gvk: Gvk<'_>, object: Object<'_>) -> bool {
    let reconciling = object.condition_at("Reconciling", "True");
    let observed = object.integer("/status/observedGeneration");
    gvk.group.ends_with(".toolkit.fluxcd.io")
        && observed.is_some_and(|it| Some(it) == object.integer("/metadata/generation"))
        && reconciling.is_some_and(|it| it.text("/reason") == "Progressing")
        && object.condition_at("Ready", "False").is_none()
        && object.condition_at("Healthy", "False").is_none()
}
