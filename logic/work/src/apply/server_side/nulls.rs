//! `null` in a manifest means "not set".
//!
//! Templates leave it behind for a missing value. Applied as it is, it fails the validation of a
//! custom resource, and resets a field of a built-in kind that someone else has set.

use serde_json::{Map, Value};

use muster_contract::manifest::Gvk;

/// The kinds that embed another document, in which `null` has a meaning, and the field that holds it.
const EMBEDDED: [(&str, &str); 4] = [
    ("CustomResourceDefinition", "openAPIV3Schema"),
    ("HelmRelease", "values"),
    ("Application", "valuesObject"),
    ("ApplicationSet", "valuesObject"),
];

/// Removes the fields that are `null`. List items stay, and an entry of a ConfigMap or Secret becomes
/// empty, as under Helm, because a pod that names the key does not start without it.
pub(super) fn strip_nulls(object: &mut Value) {
    let Gvk { group, kind, .. } = Gvk::of(object);
    let embedded = EMBEDDED.iter().find(|it| it.0 == kind).map(|it| it.1);
    if group.is_empty() && ["ConfigMap", "Secret"].contains(&kind) {
        for field in ["data", "stringData", "binaryData"] {
            let entries = object.get_mut(field).and_then(Value::as_object_mut);
            let values = entries.into_iter().flat_map(Map::values_mut);
            for value in values.filter(|it| it.is_null()) {
                *value = "".into();
            }
        }
    }
    strip(object, embedded);
}

fn strip(value: &mut Value, embedded: Option<&str>) {
    match value {
        Value::Object(fields) => fields.retain(|name, value| {
            if embedded != Some(name.as_str()) {
                strip(value, embedded);
            }
            !value.is_null()
        }),
        Value::Array(items) => items.iter_mut().for_each(|item| strip(item, embedded)),
        _ => {}
    }
}
