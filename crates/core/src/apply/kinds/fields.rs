//! Filling in what a server fills in.

use serde_json::{Map, Value};

/// An object, from `apiVersion` to `status`.
pub(in crate::apply) type Object = Map<String, Value>;

/// Sets a field that a server would set: one that is missing, null or empty.
pub(super) fn fill(object: &mut Object, field: &str, default: impl Into<Value>) {
    let is_open = match object.get(field) {
        None | Some(Value::Null) => true,
        Some(Value::String(text)) => text.is_empty(),
        Some(Value::Array(items)) => items.is_empty(),
        Some(_) => false,
    };
    if is_open {
        object.insert(field.into(), default.into());
    }
}

/// The object in a field.
pub(super) fn object<'a>(parent: &'a mut Object, field: &str) -> Option<&'a mut Object> {
    parent.get_mut(field)?.as_object_mut()
}

/// The object at the end of a path of fields.
pub(super) fn object_at<'a>(parent: &'a mut Object, path: &[&str]) -> Option<&'a mut Object> {
    path.iter()
        .try_fold(parent, |parent, field| object(parent, field))
}

/// The objects in a list.
pub(super) fn objects<'a>(
    parent: &'a mut Object,
    field: &str,
) -> impl Iterator<Item = &'a mut Object> {
    let items = parent.get_mut(field).and_then(Value::as_array_mut);
    items.into_iter().flatten().filter_map(Value::as_object_mut)
}

/// Copies a field that `object` lacks.
pub(in crate::apply) fn keep(object: &mut Object, live: &Object, field: &str) {
    if !object.contains_key(field)
        && let Some(value) = live.get(field)
    {
        object.insert(field.into(), value.clone());
    }
}

/// The map in a field, made if there is none; `None` if there is something else.
pub(super) fn entries<'a>(object: &'a mut Object, field: &str) -> Option<&'a mut Object> {
    let value = object.entry(field).or_insert(Value::Null);
    if value.is_null() {
        *value = Value::Object(Object::new());
    }
    value.as_object_mut()
}

/// The text of a label or annotation.
pub(super) fn metadata_text<'a>(object: &'a Object, field: &str, key: &str) -> Option<&'a str> {
    object.get("metadata")?.get(field)?.get(key)?.as_str()
}
