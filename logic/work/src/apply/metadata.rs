//! Merges a manifest's metadata into the live object's, preserving entries that others added.

use serde_json::{Map, Value, json};

use crate::ownership::{OwnerChange, references};
use crate::protection::AGENT_ANNOTATIONS;

/// Metadata fields that the server sets. Exported manifests contain them, and the server would
/// reject them or treat them as failed preconditions.
const SERVER_FIELDS: [&str; 9] = [
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
    "managedFields",
    "selfLink",
    "generateName",
];

/// Removes the fields that the server fills in.
pub(super) fn strip_server_fields(metadata: &mut Map<String, Value>) {
    for field in SERVER_FIELDS {
        metadata.remove(field);
    }
    // In an exported manifest, they describe another cluster's object.
    if let Some(Value::Object(annotations)) = metadata.get_mut("annotations") {
        annotations.retain(|key, _| !AGENT_ANNOTATIONS.contains(&key.as_str()));
    }
}

/// Removes fields that a manifest may not set: server fields, and owner references, which the agent
/// manages.
pub(super) fn strip(metadata: &mut Map<String, Value>) {
    strip_server_fields(metadata);
    metadata.remove("ownerReferences");
    // If a key is both set and removed, removal wins. Otherwise it would flip on every pass.
    for field in ["labels", "annotations"] {
        if let Some(Value::Object(entries)) = metadata.get_mut(field) {
            let removed: Vec<String> = entries
                .keys()
                .filter_map(|key| key.strip_suffix('-').map(str::to_owned))
                .collect();
            for key in removed {
                entries.remove(&key);
            }
        }
    }
}

/// Returns the metadata for a new object, without removal markers (`key-`).
pub(super) fn for_create(desired: &Map<String, Value>, owner: &OwnerChange) -> Map<String, Value> {
    let mut metadata = desired.clone();
    for field in ["labels", "annotations"] {
        if let Some(Value::Object(entries)) = metadata.get_mut(field) {
            entries.retain(|key, _| !key.ends_with('-'));
        }
    }
    if let Some(owners) = owner.merge(&[]) {
        metadata.insert("ownerReferences".into(), json!(owners));
    }
    metadata
}

/// Returns the merged metadata, or `None` if the live object needs no change.
///
/// The manifest's labels and annotations are set and others are preserved. A key `name-` removes
/// the key `name`. Finalizers come from the live object.
pub(super) fn merge(
    live: &Map<String, Value>,
    desired: &Map<String, Value>,
    owner: &OwnerChange,
) -> Option<Map<String, Value>> {
    let mut changes = Vec::new();
    for field in ["labels", "annotations"] {
        if let Some(entries) = merge_keys(live.get(field), desired.get(field)) {
            changes.push((field, Value::Object(entries)));
        }
    }
    if let Some(owners) = owner.merge(&references(live)) {
        changes.push(("ownerReferences", json!(owners)));
    }
    if changes.is_empty() {
        return None;
    }
    let mut merged = live_for_update(live);
    merged.extend(
        changes
            .into_iter()
            .map(|(field, value)| (field.to_owned(), value)),
    );
    Some(merged)
}

/// Returns the metadata for a recreated object, including the live object's labels, annotations and
/// owners. Finalizers are not copied, because their controllers have released the object by the
/// time it is deleted.
pub(super) fn for_recreate(
    live: &Map<String, Value>,
    desired: &Map<String, Value>,
    owner: &OwnerChange,
) -> Map<String, Value> {
    let mut metadata = desired.clone();
    for field in ["labels", "annotations"] {
        let entries = merge_keys(live.get(field), desired.get(field)).map(Value::Object);
        match entries.as_ref().or(live.get(field)) {
            Some(entries) => metadata.insert(field.into(), entries.clone()),
            None => metadata.remove(field),
        };
    }
    let existing = references(live);
    let owners = owner.merge(&existing).unwrap_or(existing);
    if !owners.is_empty() {
        metadata.insert("ownerReferences".into(), json!(owners));
    }
    metadata
}

/// Returns the live metadata for use in an update. It keeps the finalizers and the resource
/// version, which guards the update. It drops `managedFields`, which an update does not need.
pub(super) fn live_for_update(live: &Map<String, Value>) -> Map<String, Value> {
    let mut metadata = live.clone();
    metadata.remove("managedFields");
    metadata
}

fn merge_keys(live: Option<&Value>, desired: Option<&Value>) -> Option<Map<String, Value>> {
    let desired = desired?.as_object()?;
    let live = live.and_then(Value::as_object);
    let get = |key: &str| live.and_then(|live| live.get(key));
    let differs = desired
        .iter()
        .any(|(key, value)| match key.strip_suffix('-') {
            Some(removed) => get(removed).is_some(),
            None => get(key) != Some(value),
        });
    if !differs {
        return None;
    }
    let mut merged = live.cloned().unwrap_or_default();
    for (key, value) in desired {
        match key.strip_suffix('-') {
            Some(removed) => merged.remove(removed),
            None => merged.insert(key.clone(), value.clone()),
        };
    }
    Some(merged)
}
