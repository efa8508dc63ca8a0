//! The events that the manifest of a Helm hook names.

use serde_json::Value;

use crate::annotations::HOOK_VARIANTS_ANNOTATION;

/// The events of an install, and then those of an upgrade.
pub const RELEASE_EVENTS: [&str; 4] =
    ["pre-install", "post-install", "pre-upgrade", "post-upgrade"];
const ROLLBACK_EVENTS: [&str; 2] = ["pre-rollback", "post-rollback"];
/// The events of a deletion.
pub const DELETE_EVENTS: [&str; 2] = ["pre-delete", "post-delete"];

/// Returns the events of a hook as they are written, or `None` for an ordinary manifest.
pub fn written(manifest: &Value) -> Option<&str> {
    manifest["metadata"]["annotations"]["helm.sh/hook"].as_str()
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
