//! The fields that other managers have added to an object, which an update must send back.

use muster_api::constants::DEFAULT_FIELD_MANAGER;
use muster_apimachinery::fieldpath::Element;
use serde_json::{Map, Value};

use super::managed::{KeySchemes, elements, owned, with_keys};
use super::takeover::entry_matches;

type Object = Map<String, Value>;

/// Copies the fields of other managers from `live` to `target`, outside the top-level fields in
/// `except`.
///
/// A manager that holds a field of the manifest does not count. It is either the object's earlier
/// author, whose fields the manifest replaces, or it has caused drift.
pub(in crate::apply) fn preserve_foreign(target: &mut Object, live: &Object, except: &[&str]) {
    let entries = live
        .get("metadata")
        .and_then(|it| it["managedFields"].as_array());
    let mut additions = Vec::new();
    for entry in entries.into_iter().flatten() {
        let manager = entry["manager"].as_str().unwrap_or_default();
        let Some(fields) = entry["fieldsV1"].as_object() else {
            continue;
        };
        if manager.starts_with(DEFAULT_FIELD_MANAGER) {
            continue;
        }
        let content = elements(fields).into_iter().filter_map(|it| match it {
            (Element::Field(name), _) if ["metadata", "status"].contains(&&*name) => None,
            (Element::Field(name), children) if !except.contains(&&*name) => Some((name, children)),
            _ => None,
        });
        let content: Vec<_> = content.collect();
        let is_mentioned = |(name, children): &(String, &Object)| {
            target.get(name).is_some_and(|it| mentions(children, it))
        };
        if !content.iter().any(is_mentioned) {
            additions.extend(content);
        }
    }
    for (name, children) in additions {
        if let Some(live) = live.get(&name) {
            copy(children, live, target.entry(name).or_insert(Value::Null));
        }
    }
}

/// Returns the update that has the effect of applying `desired` as `manager`, if `live` had these
/// entries. The server adds its defaults again.
pub(super) fn merged(mut desired: Value, live: &Value, entries: &[Value], manager: &str) -> Value {
    let others = entries
        .iter()
        .filter(|it| !entry_matches(it, manager, "Apply"));
    for fields in others.filter_map(|it| it["fieldsV1"].as_object()) {
        copy(fields, live, &mut desired);
    }
    if let Some(Value::Object(metadata)) = desired.get_mut("metadata") {
        for field in ["uid", "resourceVersion"] {
            metadata.insert(field.to_owned(), live["metadata"][field].clone());
        }
    }
    desired
}

/// Returns whether `manifest` has any of the leaves in `fields`.
fn mentions(fields: &Object, manifest: &Value) -> bool {
    let elements = elements(fields);
    let index = KeySchemes::new(elements.iter().map(|(element, _)| element)).index(manifest);
    let is_mentioned = |(element, children): &(Element, &Object)| {
        let found = index.find(element, manifest);
        found.is_some_and(|found| mentions(children, found))
    };
    fields.is_empty() || elements.iter().any(is_mentioned)
}

fn copy(fields: &Object, live: &Value, target: &mut Value) {
    if target.is_null() {
        *target = owned(fields, live);
        return;
    }
    let elements = elements(fields);
    let schemes = KeySchemes::new(elements.iter().map(|(element, _)| element));
    let (in_live, in_target) = (schemes.index(live), schemes.index(target));
    let mut items = Vec::new();
    for (element, children) in &elements {
        let Some(value) = in_live.find(element, live) else {
            continue;
        };
        if let Some(target) = in_target.find_mut(element, target) {
            copy(children, value, target);
        } else if let (Element::Field(name), Some(target)) = (element, target.as_object_mut()) {
            target.insert(name.clone(), owned(children, value));
        } else if children.is_empty() || children.contains_key(".") {
            // The manager owns the item itself. An item in which it owns only fields is one that we dropped.
            let item = with_keys(element, owned(children, value));
            items.push((in_live.position(element), item));
        }
    }
    if let Some(target) = target.as_array_mut() {
        items.sort_by_key(|(position, _)| *position);
        target.extend(items.into_iter().map(|(_, item)| item));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn additions_are_preserved_unless_their_manager_holds_a_field_of_the_manifest() {
        let entry =
            |manager: &str, spec: Value| json!({"manager": manager, "fieldsV1": {"f:spec": spec}});
        let item = |name: &str| format!("k:{}", json!({"name": name}));
        let live = json!({
            "metadata": {"managedFields": [
                entry("work-agent", json!({"f:dropped": {}})),
                entry("author", json!({"f:image": {}, "f:stale": {}})),
                entry("injector", json!({"f:paused": {}, "f:env": {
                    item("theirs"): {".": {}, "f:name": {}, "f:value": {}},
                    item("ours"): {"f:extra": {}},
                    item("dropped"): {"f:extra": {}}}}))]},
            "spec": {"dropped": 1, "image": "a", "stale": 1, "paused": true, "env": [
                {"name": "ours", "extra": 1},
                {"name": "dropped", "extra": 1},
                {"name": "theirs", "value": "x"}]}});
        let manifest = json!({"spec": {"image": "b", "env": [{"name": "ours"}]}});
        let preserved = |except| {
            let mut target = manifest.as_object().unwrap().clone();
            preserve_foreign(&mut target, live.as_object().unwrap(), except);
            Value::Object(target)
        };
        let env = json!([{"name": "ours", "extra": 1}, {"name": "theirs", "value": "x"}]);
        assert_eq!(
            preserved(&[]),
            json!({"spec": {"image": "b", "paused": true, "env": env}})
        );
        assert_eq!(preserved(&["spec"]), manifest);
    }
}
