//! Notes on an object which values a takeover replaces, so that a rollback can give them back.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::contains::contains;
use super::kinds::fold_string_data;
use crate::protection::{AGENT_ANNOTATIONS, BEFORE_TAKEOVER_ANNOTATION};

/// The longest note.
const MAX_NOTE_BYTES: usize = 64 << 10;
/// The server allows 256 KiB for all annotations of an object. The rest is left to other writers.
const MAX_ANNOTATIONS_BYTES: usize = 192 << 10;
/// It repeats the whole object, and so the values of a Secret.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The content of [`BEFORE_TAKEOVER_ANNOTATION`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Note {
    /// The merge patch that undoes the writes.
    values: Map<String, Value>,
    /// Whether it lacks values, because they are secret or too large.
    is_partial: bool,
}

impl Note {
    fn of(live: &Value) -> Option<Self> {
        let text = live["metadata"]["annotations"][BEFORE_TAKEOVER_ANNOTATION].as_str()?;
        Some(serde_json::from_str(text).unwrap_or_else(|_| Self {
            values: Map::new(),
            is_partial: true,
        }))
    }
}

/// Returns whether an object has a note.
pub fn is_noted(live: &Value) -> bool {
    live["metadata"]["annotations"][BEFORE_TAKEOVER_ANNOTATION].is_string()
}

/// Returns the note that `live` needs before `object` is written, or `None` if it needs no new one.
/// An object that `is_whole` also removes the fields that it lacks. A Secret's values are never noted.
pub(crate) fn note(
    live: &Value,
    object: &Value,
    is_whole: bool,
    is_secret: bool,
) -> Option<String> {
    let known = Note::of(live).unwrap_or_default();
    let mut note = known.clone();
    let (old, new) = (content(live, is_secret), content(object, is_secret));
    if let Some(Value::Object(values)) = replaced(&old, &new, is_whole) {
        add_missing(&mut note.values, values);
    }
    note.is_partial |= is_secret && loses_data(live, object, is_whole);
    let size = json!(note).to_string().len();
    let others = [&old, &new].map(|it| it["metadata"]["annotations"].to_string().len());
    let copy = live["metadata"]["annotations"][LAST_APPLIED].as_str();
    let total = size + others[0] + others[1] + copy.map_or(0, str::len);
    if note != known && (size > MAX_NOTE_BYTES || total > MAX_ANNOTATIONS_BYTES) {
        note.values.clone_from(&known.values);
        note.is_partial = true;
    }
    (note != known).then(|| json!(note).to_string())
}

/// Returns the object with the values of its note, and whether the note has all that were replaced.
pub(crate) fn restored(live: &Value) -> Option<(Value, bool)> {
    let note = Note::of(live)?;
    let mut object = live.clone();
    merge(&mut object, note.values);
    Some((object, !note.is_partial))
}

/// Returns the fields that a note may hold.
fn content(object: &Value, is_secret: bool) -> Value {
    let map = |value: &Value| value.as_object().cloned().unwrap_or_default();
    let (mut fields, metadata) = (map(object), &object["metadata"]);
    fields.retain(|key, _| match key.as_str() {
        "apiVersion" | "kind" | "status" => false,
        "data" | "stringData" => !is_secret,
        _ => true,
    });
    let mut annotations = map(&metadata["annotations"]);
    annotations.retain(|key, _| key != LAST_APPLIED && !AGENT_ANNOTATIONS.contains(&key.as_str()));
    let kept = json!({"labels": map(&metadata["labels"]), "annotations": annotations});
    fields.insert("metadata".to_owned(), kept);
    Value::Object(fields)
}

/// Returns the merge patch that undoes the write of `desired`, if that changes anything.
fn replaced(live: &Value, desired: &Value, is_whole: bool) -> Option<Value> {
    let (Some(old), Some(new)) = (live.as_object(), desired.as_object()) else {
        let is_same = contains(Some(live), desired) && (!is_whole || contains(Some(desired), live));
        return (!is_same).then(|| live.clone());
    };
    // Another type displaces the other members of a union, such as those of a Deployment's strategy.
    let drops = is_whole || new.get("type").is_some_and(|it| *it != live["type"]);
    let dropped = old.keys().filter(|key| drops && !new.contains_key(*key));
    let undo = |key: &String| {
        let value = replaced(&live[key], &desired[key], drops)?;
        Some((key.clone(), value))
    };
    let patch: Map<String, Value> = new.keys().chain(dropped).filter_map(undo).collect();
    (!patch.is_empty()).then_some(Value::Object(patch))
}

fn loses_data(live: &Value, object: &Value, is_whole: bool) -> bool {
    let mut secret = object.as_object().cloned().unwrap_or_default();
    if fold_string_data(&mut secret).is_err() {
        return true;
    }
    let mut values = live["data"].as_object().into_iter().flatten();
    values.any(|(key, old)| {
        let new = secret.get("data").and_then(|data| data.get(key));
        new.map_or(is_whole, |new| new != old)
    })
}

/// The first value that was noted for a field is the one from before the takeover.
fn add_missing(known: &mut Map<String, Value>, values: Map<String, Value>) {
    for (key, value) in values {
        if !known.contains_key(&key) {
            known.insert(key, value);
        } else if let (Some(Value::Object(known)), Value::Object(values)) =
            (known.get_mut(&key), value)
        {
            add_missing(known, values);
        }
    }
}

fn merge(target: &mut Value, patch: Map<String, Value>) {
    let was_absent = target.is_null();
    let mut fields = match target.take() {
        Value::Object(fields) => fields,
        _ => Map::new(),
    };
    let is_empty = patch.is_empty();
    for (key, value) in patch {
        let mut field = fields.remove(&key).unwrap_or_default();
        match value {
            Value::Object(patch) => merge(&mut field, patch),
            other => field = other,
        }
        if !field.is_null() {
            fields.insert(key, field);
        }
    }
    // Removing keys from a map that does not exist creates none.
    if is_empty || !was_absent || !fields.is_empty() {
        *target = Value::Object(fields);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_note(mut object: Value, note: &str) -> Value {
        object["metadata"]["annotations"][BEFORE_TAKEOVER_ANNOTATION] = note.into();
        object
    }

    #[test]
    fn a_note_undoes_all_writes_and_leaves_the_fields_of_others() {
        let spec = json!({"image": "a", "port": 1, "strategy": {"type": "Rolling", "surge": 2}});
        let before = json!({ "spec": spec });
        assert_eq!(note(&before, &before, false, false), None);

        let first = json!({"spec": {"image": "b", "new": 1, "strategy": {"type": "Recreate"}}});
        let text = note(&before, &first, false, false).unwrap();
        assert_eq!(note(&with_note(before, &text), &first, false, false), None);
        let mut live = with_note(first, &text);
        live["spec"]["port"] = 1.into();

        let second = json!({"spec": {"image": "c", "port": 2}});
        let text = note(&live, &second, false, false).unwrap();
        let mut live = with_note(live, &text);
        for (field, value) in [
            ("image", json!("c")),
            ("port", json!(2)),
            ("scale", json!(5)),
        ] {
            live["spec"][field] = value;
        }
        let (object, is_complete) = restored(&live).unwrap();
        let mut expected = spec;
        expected["scale"] = 5.into();
        assert_eq!((&object["spec"], is_complete), (&expected, true));
    }

    #[test]
    fn secret_and_oversized_values_are_not_noted() {
        let partial = json!({"values": {}, "isPartial": true});
        let read = |text: String| serde_json::from_str::<Value>(&text).unwrap();
        let secret = json!({"data": {"a": "b2xk"}});
        let with = |value: &str| json!({"stringData": {"a": value}});
        assert_eq!(note(&secret, &with("old"), false, true), None);
        assert_eq!(
            read(note(&secret, &with("new"), false, true).unwrap()),
            partial
        );

        let large = json!({"data": {"a": "x".repeat(MAX_NOTE_BYTES)}});
        let text = note(&large, &json!({"data": {"a": "y"}}), false, false);
        assert_eq!(read(text.unwrap()), partial);
    }
}
