//! Lets sets that apply one object as the same field manager keep each other's fields.

use serde_json::{Map, Value, json};

use crate::apply::projection::project;

/// Adds the values of `live` that only `theirs` mentions to `ours`, as far as the manager has these
/// `fields`. Lists and atomic maps are not merged, so a difference in them stays a conflict.
pub(super) fn keep(ours: &mut Value, theirs: &Value, live: &Value, fields: &Map<String, Value>) {
    let (Value::Object(ours), Value::Object(theirs)) = (ours, theirs) else {
        return;
    };
    for (name, theirs) in theirs {
        let fields = fields.get(&format!("f:{name}")).and_then(Value::as_object);
        let (Some(fields), Some(live)) = (fields, live.get(name)) else {
            continue;
        };
        if theirs.is_object() && !fields.is_empty() {
            let ours = ours.entry(name).or_insert_with(|| json!({}));
            keep(ours, theirs, live, fields);
        } else {
            ours.entry(name).or_insert_with(|| project(live, theirs));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_applied_values_of_granular_maps_are_kept() {
        let live = json!({"data": {"a": "1", "b": "old", "x": "3"}, "selector": {"b": "1"}});
        let fields = json!({"f:data": {"f:a": {}, "f:b": {}}, "f:selector": {}});
        let theirs = json!({"data": {"b": "new", "c": "new", "x": "3"}, "selector": {"b": "1"}});
        let mut ours = json!({"data": {"a": "2"}, "selector": {"a": "1"}});
        keep(&mut ours, &theirs, &live, fields.as_object().unwrap());
        let expected = json!({"data": {"a": "2", "b": "old"}, "selector": {"a": "1"}});
        assert_eq!(ours, expected);
    }
}
