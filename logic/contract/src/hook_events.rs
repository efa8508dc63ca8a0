//! The events that the manifest of a Helm hook names.

use serde_json::{Value, json};

use crate::annotations::{DEFERRED_HOOK_ANNOTATION, HOOK_VARIANTS_ANNOTATION};

/// The events of an install, and then those of an upgrade.
pub const RELEASE_EVENTS: [&str; 4] =
    ["pre-install", "post-install", "pre-upgrade", "post-upgrade"];
const ROLLBACK_EVENTS: [&str; 2] = ["pre-rollback", "post-rollback"];
/// The events of a deletion.
pub const DELETE_EVENTS: [&str; 2] = ["pre-delete", "post-delete"];

/// Returns the events of a hook as they are written, or `None` for an ordinary manifest.
pub fn written(manifest: &Value) -> Option<&str> {
    let annotations = &manifest["metadata"]["annotations"];
    (annotations[DEFERRED_HOOK_ANNOTATION].as_str()).or(annotations["helm.sh/hook"].as_str())
}

/// Returns the events at which muster runs a hook, in the order of an application's life.
pub fn events(manifest: &Value) -> Vec<&'static str> {
    let written = written(manifest).unwrap_or_default();
    let is_named = |event: &&str| {
        let mut names = written.split(',');
        names.any(|it| it.trim().eq_ignore_ascii_case(event))
    };
    let all = RELEASE_EVENTS
        .into_iter()
        .chain(ROLLBACK_EVENTS)
        .chain(DELETE_EVENTS);
    all.filter(is_named).collect()
}

/// Returns the other manifests that a hook carries. A malformed annotation has none.
pub fn variants(manifest: &Value) -> Vec<Value> {
    let text = manifest["metadata"]["annotations"][HOOK_VARIANTS_ANNOTATION].as_str();
    let read = text.and_then(|it| serde_json::from_str(it).ok());
    read.unwrap_or_default()
}

/// Disarms a Job or Pod that is only for rollbacks and deletions. An agent that knows no hooks applies
/// it with all other manifests, and it must not run then.
pub fn defer(manifest: &mut Value) {
    let is_later = events(manifest)
        .first()
        .is_some_and(|it| !RELEASE_EVENTS.contains(it));
    let Some(events) = written(manifest).filter(|_| is_later).map(Value::from) else {
        return;
    };
    let (field, value) = brake(manifest);
    if let Some(Value::Object(spec)) = manifest.get_mut("spec").filter(|_| !field.is_empty())
        && spec
            .get(field)
            .is_none_or(|it| it.is_null() || *it == false)
    {
        spec.insert(field.to_owned(), value);
        let annotations = &mut manifest["metadata"]["annotations"];
        annotations[DEFERRED_HOOK_ANNOTATION] = events;
        annotations["helm.sh/hook"] = "deferred".into();
    }
}

/// Undoes [`defer`].
pub fn arm(manifest: &mut Value) {
    let annotations = manifest
        .pointer_mut("/metadata/annotations")
        .and_then(Value::as_object_mut);
    let Some(annotations) = annotations else {
        return;
    };
    if let Some(events) = annotations.remove(DEFERRED_HOOK_ANNOTATION) {
        annotations.insert("helm.sh/hook".to_owned(), events);
        let (field, _) = brake(manifest);
        if let Some(Value::Object(spec)) = manifest.get_mut("spec") {
            spec.remove(field);
        }
    }
}

/// Returns the field of the spec that keeps an object from running, which is empty if it has none.
fn brake(manifest: &Value) -> (&'static str, Value) {
    match (manifest["apiVersion"].as_str(), manifest["kind"].as_str()) {
        (Some("batch/v1"), Some("Job")) => ("suspend", true.into()),
        (Some("v1"), Some("Pod")) => (
            "schedulingGates",
            json!([{"name": DEFERRED_HOOK_ANNOTATION}]),
        ),
        _ => ("", Value::Null),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hook_for_later_cannot_run_until_it_is_armed() {
        let hook = |events| {
            json!({"apiVersion": "batch/v1", "kind": "Job", "spec": {},
                "metadata": {"annotations": {"helm.sh/hook": events}}})
        };
        for (names, is_deferred) in [
            ("post-delete, pre-rollback", true),
            ("pre-delete,pre-upgrade", false),
        ] {
            let mut job = hook(names);
            defer(&mut job);
            assert_eq!(job["spec"]["suspend"] == true, is_deferred);
            assert_eq!(events(&job), events(&hook(names)));
            arm(&mut job);
            assert_eq!(job, hook(names));
        }
    }
}
