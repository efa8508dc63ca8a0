//! Helpers for reading, defaulting and copying the fields of JSON objects.

use serde_json::{Map, Value};

/// A JSON object, usually a whole Kubernetes object.
pub(in crate::apply) type Object = Map<String, Value>;

/// Sets `field` to `default` if it is missing, null or empty, as the server would.
pub(super) fn fill(object: &mut Object, field: &str, default: impl Into<Value>) {
    let is_unset = match object.get(field) {
        None | Some(Value::Null) => true,
        Some(Value::String(text)) => text.is_empty(),
        Some(Value::Array(items)) => items.is_empty(),
        Some(_) => false,
    };
    if is_unset {
        object.insert(field.into(), default.into());
    }
}

/// Returns the object in a field.
pub(super) fn object<'a>(parent: &'a mut Object, field: &str) -> Option<&'a mut Object> {
    parent.get_mut(field)?.as_object_mut()
}

/// Returns the object at the end of a path of fields.
pub(super) fn object_at<'a>(parent: &'a mut Object, path: &[&str]) -> Option<&'a mut Object> {
    path.iter()
        .try_fold(parent, |parent, field| object(parent, field))
}

/// Returns the objects in a list.
pub(super) fn objects<'a>(
    parent: &'a mut Object,
    field: &str,
) -> impl Iterator<Item = &'a mut Object> {
    let items = parent.get_mut(field).and_then(Value::as_array_mut);
    items.into_iter().flatten().filter_map(Value::as_object_mut)
}

/// Copies `field` from `live` if `object` lacks it.
pub(in crate::apply) fn preserve(object: &mut Object, live: &Object, field: &str) {
    if !object.contains_key(field)
        && let Some(value) = live.get(field)
    {
        object.insert(field.into(), value.clone());
    }
}

/// Returns the map in `field`, creating it if needed. Returns `None` if the field has another type.
pub(super) fn entries<'a>(object: &'a mut Object, field: &str) -> Option<&'a mut Object> {
    let value = object.entry(field).or_insert(Value::Null);
    if value.is_null() {
        *value = Value::Object(Object::new());
    }
    value.as_object_mut()
}

/// Returns the value of a label or annotation.
pub(super) fn metadata_value<'a>(object: &'a Object, field: &str, key: &str) -> Option<&'a str> {
    object.get("metadata")?.get(field)?.get(key)?.as_str()
}
