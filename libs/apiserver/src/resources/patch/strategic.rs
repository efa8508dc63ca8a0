//! Strategic merge patch for built-in types.
//!
//! Lists of objects merge by key where the type says so, others are replaced. The keys are
//! those that the Go types carry as `patchMergeKey`; schemas of built-in types have them. Known
//! directives: `$patch: replace|delete`, `$deleteFromPrimitiveList/…`,
//! `$setElementOrder/…`, `$retainKeys`.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value, json};

use crate::model::object::{Json, size};
use crate::schema::{Additional, PatchMerge, Schema};

/// Maximum number of bytes that one list of a patch may visit again by repeating a merge key.
/// Repeats are valid, as in ports 53/TCP and 53/UDP, but each one costs the size of the item.
const MAX_REVISITED_BYTES: usize = 1 << 20;

/// A strategic merge patch is malformed.
#[derive(Debug, thiserror::Error)]
pub(super) enum PatchError {
    #[error("a strategic merge patch must be an object")]
    NotAnObject,
    #[error("unknown patch directive {0}")]
    UnknownDirective(Value),
    #[error("{0} is not a list")]
    NotAList(String),
    #[error("{0}: list item is not an object")]
    InvalidItem(String),
    #[error("map: {item} does not contain declared merge key: {key}")]
    MissingKey { item: Value, key: String },
    #[error("{0}: too many items have the same merge key")]
    TooManyRepeats(String),
}

/// How the list of a schema merges; without a rule it is replaced.
fn rule(schema: Option<&Schema>) -> Option<&PatchMerge> {
    schema.and_then(|s| s.patch_merge.as_ref())
}

/// The schema of a field.
fn field<'a>(schema: Option<&'a Schema>, name: &str) -> Option<&'a Schema> {
    let schema = schema?;
    match (schema.property(name), &schema.additional) {
        (Some(property), _) => Some(property),
        (None, Additional::Schema(child)) => Some(child),
        _ => None,
    }
}

/// Applies a patch to an object of a built-in type with this schema.
pub(super) fn apply(
    schema: Option<&Schema>,
    target: &mut Value,
    patch: &Value,
) -> Result<(), PatchError> {
    let Value::Object(patch) = patch else {
        return Err(PatchError::NotAnObject);
    };
    merge_object(schema, &mut Vec::new(), target, patch)
}

fn merge_object<'a>(
    schema: Option<&Schema>,
    at: &mut Vec<&'a str>,
    target: &mut Value,
    patch: &'a Map<String, Value>,
) -> Result<(), PatchError> {
    match patch.get("$patch").map(|d| (d, d.as_str())) {
        None | Some((_, Some("merge"))) => {}
        Some((_, Some("replace"))) => {
            let mut whole = patch.clone();
            whole.remove("$patch");
            *target = Value::Object(whole);
            return Ok(());
        }
        Some((_, Some("delete"))) => {
            *target = json!({});
            return Ok(());
        }
        Some((other, _)) => return Err(PatchError::UnknownDirective(other.clone())),
    }
    let fields = crate::model::object::as_object_mut(target);
    if let Some(keep) = patch.get("$retainKeys").and_then(Value::as_array) {
        let keep: HashSet<&str> = keep.iter().filter_map(Value::as_str).collect();
        fields.retain(|name, _| keep.contains(name.as_str()));
    }
    // The lists to reorder, each with the order of the patch and the one it had before.
    let mut orders = HashMap::new();
    for (name, order) in patch {
        let name = name.strip_prefix("$setElementOrder/").unwrap_or(name);
        if let (Some(rule), Some(order)) = (rule(field(schema, name)), order.as_array()) {
            let before = positions(fields.get(name).map_or(&[], Json::items), rule);
            // The directive sorts before the field, and takes precedence.
            orders
                .entry(name)
                .or_insert((rule, positions(order, rule), before));
        }
    }
    for (name, value) in patch {
        if let Some(field) = name.strip_prefix("$deleteFromPrimitiveList/") {
            let gone = value
                .as_array()
                .ok_or_else(|| PatchError::NotAList(name.clone()))?;
            if let Some(list) = fields.get_mut(field).and_then(Value::as_array_mut) {
                let gone: HashSet<String> = gone.iter().map(Value::to_string).collect();
                list.retain(|item| !gone.contains(&item.to_string()));
            }
            continue;
        }
        if name.starts_with('$') {
            continue;
        }
        at.push(name);
        match value {
            Value::Null => {
                fields.remove(name);
            }
            Value::Object(patch) => {
                let entry = fields.entry(name.clone()).or_insert_with(|| json!({}));
                merge_object(field(schema, name), at, entry, patch)?;
            }
            Value::Array(items) => {
                let entry = fields.entry(name.clone()).or_insert_with(|| json!([]));
                merge_list(field(schema, name), at, entry, items)?;
            }
            plain => {
                fields.insert(name.clone(), plain.clone());
            }
        }
        at.pop();
    }
    for (name, (rule, wanted, before)) in orders {
        if let Some(Value::Array(list)) = fields.get_mut(name) {
            set_order(list, rule, &wanted, &before);
        }
    }
    Ok(())
}

fn merge_list<'a>(
    schema: Option<&Schema>,
    at: &mut Vec<&'a str>,
    target: &mut Value,
    items: &'a [Value],
) -> Result<(), PatchError> {
    let replaces = items
        .iter()
        .any(|i| i.get("$patch").is_some_and(|d| d == "replace"));
    let Some(list) = target.as_array_mut().filter(|_| !replaces) else {
        let kept = items.iter().filter(|i| i.get("$patch").is_none());
        *target = Value::Array(kept.cloned().collect());
        return Ok(());
    };
    match rule(schema) {
        None => *list = items.to_vec(),
        Some(PatchMerge::Set) => {
            let mut known: HashSet<String> = list.iter().map(Value::to_string).collect();
            for item in items {
                if known.insert(item.to_string()) {
                    list.push(item.clone());
                }
            }
        }
        Some(rule @ PatchMerge::Key(key)) => {
            let schema = schema.and_then(|s| s.items.as_deref());
            let is_delete = |item: &&Value| item["$patch"] == "delete";
            let deleted: HashSet<_> = items
                .iter()
                .filter(is_delete)
                .map(|i| id(i, rule))
                .collect();
            list.retain(|item| !deleted.contains(&id(item, rule)));
            let (mut places, mut merged, mut revisited) =
                (positions(list, rule), HashSet::new(), 0);
            for item in items {
                let Value::Object(patch) = item else {
                    return Err(PatchError::InvalidItem(at.join(".")));
                };
                let id = patch.get(key).ok_or_else(|| PatchError::MissingKey {
                    item: item.clone(),
                    key: key.clone(),
                })?;
                if is_delete(&item) {
                    continue;
                }
                let place = *places.entry(id.to_string()).or_insert_with(|| {
                    list.push(json!({}));
                    list.len() - 1
                });
                if !merged.insert(place) {
                    revisited += size(&list[place]);
                }
                if revisited > MAX_REVISITED_BYTES {
                    return Err(PatchError::TooManyRepeats(at.join(".")));
                }
                merge_object(schema, at, &mut list[place], patch)?;
            }
        }
    }
    Ok(())
}

/// The position of each item in a list, by its merge key.
type Positions = HashMap<String, usize>;

fn id(item: &Value, rule: &PatchMerge) -> String {
    match rule {
        PatchMerge::Key(key) => item[key].to_string(),
        PatchMerge::Set => item.to_string(),
    }
}

fn positions(list: &[Value], rule: &PatchMerge) -> Positions {
    list.iter()
        .enumerate()
        .rev()
        .map(|(at, item)| (id(item, rule), at))
        .collect()
}

/// Puts the items that the patch names into its order. Each other item stays ahead of the named
/// items that it was ahead of, so a new item comes first.
fn set_order(list: &mut Vec<Value>, rule: &PatchMerge, wanted: &Positions, before: &Positions) {
    let items = list.drain(..).map(|item| (id(&item, rule), item));
    let (mut named, others): (Vec<_>, Vec<_>) = items.partition(|(id, _)| wanted.contains_key(id));
    named.sort_by_key(|(id, _)| wanted[id]);
    let mut others = others
        .into_iter()
        .map(|(id, item)| (before.get(&id), item))
        .peekable();
    for (id, item) in named {
        while let Some((_, other)) = others.next_if(|(at, _)| *at < before.get(&id)) {
            list.push(other);
        }
        list.push(item);
    }
    list.extend(others.map(|(_, item)| item));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resources::builtin::BUILTINS;
    use crate::resources::builtin_schema;

    fn schema(kind: &str) -> Schema {
        let builtin = BUILTINS.iter().find(|b| b.kind == kind).unwrap();
        builtin_schema::compiled(builtin.go_type())
    }

    #[track_caller]
    fn check(kind: &str, mut target: Value, patch: &Value, want: &Value) {
        apply(Some(&schema(kind)), &mut target, patch).unwrap();
        assert_eq!(target, *want);
    }

    #[test]
    fn containers_merge_by_name_and_ports_by_number() {
        check(
            "Deployment",
            json!({"spec": {"template": {"spec": {"containers": [
                {"name": "a", "image": "x:1", "ports": [{"containerPort": 80, "name": "http"}]},
                {"name": "b", "image": "y:1", "args": ["1", "2"]},
            ]}}}}),
            &json!({"spec": {"template": {"spec": {"containers": [
                {"name": "b", "image": "y:2", "args": ["3"]},
                {"name": "a", "ports": [{"containerPort": 80, "protocol": "TCP"}]},
                {"name": "c"},
            ]}}}}),
            &json!({"spec": {"template": {"spec": {"containers": [
                {"name": "b", "image": "y:2", "args": ["3"]},
                {"name": "a", "image": "x:1", "ports": [
                    {"containerPort": 80, "name": "http", "protocol": "TCP"},
                ]},
                {"name": "c"},
            ]}}}}),
        );
    }

    #[test]
    fn conditions_merge_by_type_and_finalizers_as_a_set() {
        check(
            "Deployment",
            json!({
                "metadata": {"finalizers": ["a/a"]},
                "status": {"conditions": [{"type": "Available", "status": "False"}]},
            }),
            &json!({
                "metadata": {"finalizers": ["b/b", "a/a"]},
                "status": {"conditions": [
                    {"type": "Available", "status": "True"}, {"type": "Progressing"},
                ]},
            }),
            &json!({
                "metadata": {"finalizers": ["b/b", "a/a"]},
                "status": {"conditions": [
                    {"type": "Available", "status": "True"}, {"type": "Progressing"},
                ]},
            }),
        );
    }

    #[test]
    fn directives_delete_replace_and_order() {
        check(
            "Pod",
            json!({"spec": {"containers": [{"name": "a"}, {"name": "b"}, {"name": "c"}]}}),
            &json!({"spec": {
                "$setElementOrder/containers": [{"name": "c"}, {"name": "a"}],
                "containers": [{"name": "b", "$patch": "delete"}],
            }}),
            &json!({"spec": {"containers": [{"name": "c"}, {"name": "a"}]}}),
        );
        check(
            "Pod",
            json!({"spec": {"containers": [{"name": "a"}], "nodeSelector": {"x": "y"}}}),
            &json!({"spec": {
                "containers": [{"$patch": "replace"}, {"name": "z"}],
                "nodeSelector": {"$patch": "replace", "q": "r"},
            }}),
            &json!({"spec": {"containers": [{"name": "z"}], "nodeSelector": {"q": "r"}}}),
        );
        check(
            "ConfigMap",
            json!({"metadata": {"finalizers": ["a/a", "b/b"]}, "data": {"k": "v"}}),
            &json!({
                "metadata": {"$deleteFromPrimitiveList/finalizers": ["a/a"]},
                "data": {"k": null, "l": "w"},
            }),
            &json!({"metadata": {"finalizers": ["b/b"]}, "data": {"l": "w"}}),
        );
        check(
            "Deployment",
            json!({"spec": {"strategy": {"type": "RollingUpdate", "rollingUpdate": {}}}}),
            &json!({"spec": {"strategy": {"$retainKeys": ["type"], "type": "Recreate"}}}),
            &json!({"spec": {"strategy": {"type": "Recreate"}}}),
        );
    }

    #[test]
    fn list_items_without_their_key_are_refused() {
        let mut pod = json!({"spec": {"containers": [{"name": "a"}]}});
        let patch = json!({"spec": {"containers": [{"image": "x"}]}});
        let error = apply(Some(&schema("Pod")), &mut pod, &patch).unwrap_err();
        assert!(
            error
                .to_string()
                .contains("does not contain declared merge key: name"),
            "{error}"
        );
    }

    /// As large as a request can be: each item is looked up, not searched.
    #[test]
    fn lists_merge_and_are_ordered_by_key() {
        let container = |at: usize, image: &str| json!({"name": format!("c{at}"), "image": image});
        let count = 20_000;
        let all = |image: &str| {
            (0..count)
                .map(|at| container(at, image))
                .collect::<Vec<_>>()
        };
        let mut pod = json!({"spec": {"containers": all("old")}});
        let order: Vec<Value> = (0..count)
            .rev()
            .map(|at| json!({"name": format!("c{at}")}))
            .collect();
        let mut changes = all("new");
        changes[7] = json!({"name": "c7", "$patch": "delete"});
        let patch = json!({"spec": {"containers": changes, "$setElementOrder/containers": order}});
        apply(Some(&schema("Pod")), &mut pod, &patch).unwrap();
        let containers = pod["spec"]["containers"].as_array().unwrap();
        assert_eq!(containers.len(), count - 1);
        assert_eq!(containers[0], container(count - 1, "new"));
        assert_eq!(containers[count - 2], container(0, "new"));
    }

    #[test]
    fn a_delete_removes_every_item_with_the_key() {
        check(
            "Service",
            json!({"spec": {"ports": [{"port": 53}, {"port": 53}, {"port": 80}]}}),
            &json!({"spec": {"ports": [{"port": 53, "$patch": "delete"}]}}),
            &json!({"spec": {"ports": [{"port": 80}]}}),
        );
    }

    #[test]
    fn repeated_merge_keys_are_bounded() {
        let mut pod = json!({"spec": {"containers": [{"name": "c", "image": "x".repeat(4096)}]}});
        let patch = |count| json!({"spec": {"containers": vec![json!({"name": "c"}); count]}});
        apply(Some(&schema("Pod")), &mut pod, &patch(2)).unwrap();
        let result = apply(Some(&schema("Pod")), &mut pod, &patch(1000));
        assert!(matches!(result, Err(PatchError::TooManyRepeats(_))));
    }
}
