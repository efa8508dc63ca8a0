//! Field ownership, read directly from `metadata.managedFields`.
//!
//! The `fieldsV1` tree is walked in place, next to the object. A key without children owns the
//! whole value.
//!
//! Other clients control both the field sets and the lists, and either may be long. Each list is
//! therefore indexed once by item key, and every function here is linear in the number of fields
//! and values. Comparing whole values multiplies that by the depth, which is at most 127.

use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use muster_apimachinery::fieldpath::Element;
use serde_json::{Map, Value};

use super::removal::entries;

/// Returns the fields that `manager` applied in `api_version`, or in any version if that is `None`.
/// Returns `None` if it applied nothing.
pub(super) fn applied_fields<'a>(
    live: &'a Value,
    manager: &str,
    api_version: Option<&str>,
) -> Option<&'a Map<String, Value>> {
    let entries = live.pointer("/metadata/managedFields")?.as_array()?;
    let ours = entries.iter().find(|entry| {
        let text = |field| entry.get(field).and_then(Value::as_str).unwrap_or_default();
        text("manager") == manager
            && text("operation") == "Apply"
            && text("subresource").is_empty()
            && api_version.is_none_or(|version| text("apiVersion") == version)
    });
    ours?.get("fieldsV1")?.as_object()
}

/// Maximum number of distinct key sets per list. A list normally has one, but other clients could
/// write one per item. Items that use further key sets are not matched.
pub(super) const MAX_KEY_SETS: usize = 8;

/// The protocol of a port without one. It is the only key of a built-in list that has a default.
static TCP: LazyLock<Value> = LazyLock::new(|| "TCP".into());

/// Returns the element that a key names. Skips `.`, malformed keys, and indexes, which are
/// meaningless once a list has changed.
fn parse_element(key: &str) -> Option<Element> {
    // Very common, so avoid building an error for it.
    if key == "." {
        return None;
    }
    Element::parse(key)
        .ok()?
        .filter(|element| !matches!(element, Element::Index(_)))
}

/// Returns the key of a list item in an [`Index`].
fn element_identity(element: &Element) -> Option<String> {
    match element {
        Element::Field(_) | Element::Index(_) => None,
        Element::Key(keys) => Some(item_identity(
            keys.iter().map(|(name, value)| (name, &value.0)),
        )),
        Element::Value(value) => Some(member_identity(&value.0)),
    }
}

fn item_identity<'k>(keys: impl Iterator<Item = (&'k String, &'k Value)>) -> String {
    use std::fmt::Write as _; // Writing to a String cannot fail.

    let mut text = "k:".to_owned();
    for (key, value) in keys {
        // Quote the name so that the encoding is unambiguous.
        let _ = write!(text, "{key:?}:{value},");
    }
    text
}

fn member_identity(value: &Value) -> String {
    format!("v:{value}")
}

/// Returns the elements of a `fieldsV1` node, each with its children.
pub(super) fn elements(fields: &Map<String, Value>) -> Vec<(Element, &Map<String, Value>)> {
    fields
        .iter()
        .filter_map(|(key, children)| Some((parse_element(key)?, children.as_object()?)))
        .collect()
}

/// The schemes by which a node identifies list items: by key fields or by value.
#[derive(Default)]
pub(super) struct KeySchemes {
    key_sets: Vec<Vec<String>>,
    members: bool,
}

impl KeySchemes {
    pub(super) fn new<'e>(elements: impl Iterator<Item = &'e Element>) -> Self {
        let mut schemes = Self::default();
        for element in elements {
            match element {
                Element::Field(_) | Element::Index(_) => {}
                Element::Value(_) => schemes.members = true,
                Element::Key(keys) => {
                    let names = keys.iter().map(|(name, _)| name);
                    let known = |set: &Vec<String>| set.iter().eq(names.clone());
                    if schemes.key_sets.len() < MAX_KEY_SETS && !schemes.key_sets.iter().any(known)
                    {
                        schemes.key_sets.push(names.cloned().collect());
                    }
                }
            }
        }
        schemes
    }

    /// Returns the identity of `item` under each scheme.
    fn identities<'s>(&'s self, item: &'s Value) -> impl Iterator<Item = String> + 's {
        let by_keys = self.key_sets.iter().filter_map(|set| {
            let value = |key: &str| item.get(key).or((key == "protocol").then(|| &*TCP));
            let pairs: Option<Vec<_>> = set.iter().map(|key| Some((key, value(key)?))).collect();
            Some(item_identity(pairs?.into_iter()))
        });
        by_keys.chain(self.members.then(|| member_identity(item)))
    }

    /// Indexes the items of a list. Any other value yields an empty index.
    pub(super) fn index(&self, value: &Value) -> Index {
        let mut index = Index::default();
        for (position, item) in value.as_array().into_iter().flatten().enumerate() {
            for identity in self.identities(item) {
                // If two items have the same key, the first wins.
                index.0.entry(identity).or_insert(position);
            }
        }
        index
    }

    /// Returns the position of `item` in an indexed list.
    fn position(&self, item: &Value, index: &Index) -> Option<usize> {
        self.identities(item)
            .find_map(|identity| index.0.get(&identity).copied())
    }
}

/// Positions of list items by identity.
#[derive(Default)]
pub(super) struct Index(HashMap<String, usize>);

impl Index {
    pub(super) fn position(&self, element: &Element) -> Option<usize> {
        self.0.get(&element_identity(element)?).copied()
    }

    /// Returns the field or item of the indexed `value` that `element` names.
    pub(super) fn find<'v>(&self, element: &Element, value: &'v Value) -> Option<&'v Value> {
        match element {
            Element::Field(field) => value.as_object()?.get(field),
            _ => value.as_array()?.get(self.position(element)?),
        }
    }

    pub(super) fn find_mut<'v>(
        &self,
        element: &Element,
        value: &'v mut Value,
    ) -> Option<&'v mut Value> {
        match element {
            Element::Field(field) => value.as_object_mut()?.get_mut(field),
            _ => value.as_array_mut()?.get_mut(self.position(element)?),
        }
    }
}

/// Extracts the values of the owned fields for comparison, in the shape of `fieldsV1`.
pub(super) fn extract(fields: &Map<String, Value>, value: &Value) -> Value {
    if fields.is_empty() {
        return value.clone();
    }
    let elements: Vec<_> = fields
        .iter()
        .filter_map(|(key, children)| Some((key, parse_element(key)?, children.as_object())))
        .collect();
    let index = KeySchemes::new(elements.iter().map(|(_, element, _)| element)).index(value);
    let part = |(key, element, children): &(&String, Element, Option<&Map<String, Value>>)| {
        let found = index.find(element, value)?;
        let part = children.map_or_else(|| found.clone(), |children| extract(children, found));
        Some(((*key).clone(), part))
    };
    Value::Object(elements.iter().filter_map(part).collect())
}

/// Returns whether every field of `applied` is owned, apart from identity fields, which never are.
pub(super) fn covers(fields: &Map<String, Value>, applied: &Value) -> bool {
    let Some(object) = applied.as_object() else {
        return false;
    };
    object.iter().all(|(field, value)| match field.as_str() {
        "apiVersion" | "kind" => true,
        "metadata" => entries(Some(value)).is_some_and(|metadata| {
            let children = entries(fields.get(&Element::field(field).text()));
            metadata.iter().all(|(field, value)| {
                field == "name"
                    || field == "namespace"
                    || children.is_some_and(|children| covers_field(children, field, value))
            })
        }),
        field => covers_field(fields, field, value),
    })
}

fn covers_field(fields: &Map<String, Value>, field: &str, value: &Value) -> bool {
    fields
        .get(&Element::field(field).text())
        .and_then(Value::as_object)
        .is_some_and(|children| covers_value(children, value))
}

fn covers_value(fields: &Map<String, Value>, value: &Value) -> bool {
    if fields.is_empty() {
        return true;
    }
    match value {
        Value::Object(entries) => entries
            .iter()
            .all(|(field, value)| covers_field(fields, field, value)),
        Value::Array(items) => {
            let list = ListFields::new(fields);
            items.iter().all(|item| {
                list.find(item)
                    .is_some_and(|(_, children)| covers_value(children, item))
            })
        }
        _ => false,
    }
}

/// The `fieldsV1` elements of a list, indexed by item identity.
struct ListFields<'f> {
    elements: Vec<(Element, &'f Map<String, Value>)>,
    schemes: KeySchemes,
    index: Index,
}

impl<'f> ListFields<'f> {
    fn new(fields: &'f Map<String, Value>) -> Self {
        let elements = elements(fields);
        let schemes = KeySchemes::new(elements.iter().map(|(element, _)| element));
        let named = elements.iter().enumerate();
        let index = named
            .filter_map(|(position, (element, _))| Some((element_identity(element)?, position)));
        Self {
            index: Index(index.collect()),
            schemes,
            elements,
        }
    }

    /// Returns the element for `item`, with its children.
    fn find(&self, item: &Value) -> Option<&(Element, &'f Map<String, Value>)> {
        self.elements.get(self.schemes.position(item, &self.index)?)
    }
}

/// Copies owned, ignored fields from `live` to `target`. `stripped` is `live` without the ignored
/// fields. This way the apply neither releases fields nor takes them from other managers.
///
/// `original` is the full manifest. It determines the order of list items, since reordering them
/// would count as a change.
pub(super) fn preserve_ignored(
    fields: &Map<String, Value>,
    live: &Value,
    stripped: &Value,
    original: Option<&Value>,
    target: &mut Value,
) {
    let elements = elements(fields);
    let schemes = KeySchemes::new(elements.iter().map(|(element, _)| element));
    let (in_live, in_stripped) = (schemes.index(live), schemes.index(stripped));
    let in_original = original.map_or_else(Index::default, |original| schemes.index(original));
    let in_target = schemes.index(target);
    let mut missing = Vec::new();
    for (element, children) in &elements {
        let Some(value) = in_live.find(element, live) else {
            continue;
        };
        match in_stripped.find(element, stripped) {
            None => missing.push((element, owned(children, value))),
            Some(rest) if rest == value => {}
            Some(rest) if children.is_empty() => {
                if let Some(target) = in_target.find_mut(element, target) {
                    restore(value, rest, target);
                }
            }
            Some(rest) => {
                let original = original.and_then(|original| in_original.find(element, original));
                if let Some(target) = in_target.find_mut(element, target) {
                    preserve_ignored(children, value, rest, original, target);
                } else {
                    let mut fresh = Value::Null;
                    preserve_ignored(children, value, rest, original, &mut fresh);
                    if !fresh.is_null() {
                        missing.push((element, fresh));
                    }
                }
            }
        }
    }
    let (fields, items): (Vec<_>, Vec<_>) = missing
        .into_iter()
        .partition(|(element, _)| matches!(element, Element::Field(_)));
    insert_fields(fields, target);
    insert_items(items, &schemes, &in_original, in_target, target);
}

/// Returns the owned part of a value, in the value's own shape.
pub(super) fn owned(fields: &Map<String, Value>, value: &Value) -> Value {
    if fields.is_empty() {
        return value.clone();
    }
    match value {
        Value::Object(entries) => {
            let part = |(element, children)| match element {
                Element::Field(field) => {
                    let part = owned(children, entries.get(&field)?);
                    Some((field, part))
                }
                _ => None,
            };
            Value::Object(elements(fields).into_iter().filter_map(part).collect())
        }
        Value::Array(items) => {
            let list = ListFields::new(fields);
            let part = |item| {
                let (element, children) = list.find(item)?;
                Some(with_keys(element, owned(children, item)))
            };
            Value::Array(items.iter().filter_map(part).collect())
        }
        other => other.clone(),
    }
}

/// Adds the identifying key fields to a partial list item.
pub(super) fn with_keys(element: &Element, mut part: Value) -> Value {
    if let (Element::Key(keys), Some(part)) = (element, part.as_object_mut()) {
        part.extend(
            keys.iter()
                .map(|(name, value)| (name.clone(), value.0.clone())),
        );
    }
    part
}

/// Inserts missing fields into `target`. The manifest's own values take precedence.
fn insert_fields(fields: Vec<(&Element, Value)>, target: &mut Value) {
    if !fields.is_empty() && target.is_null() {
        *target = Value::Object(Map::new());
    }
    let Some(target) = target.as_object_mut() else {
        return;
    };
    for (element, part) in fields {
        if let Element::Field(field) = element {
            target.entry(field.as_str()).or_insert(part);
        }
    }
}

/// Inserts missing items into a list, in the order of the original manifest.
fn insert_items(
    items: Vec<(&Element, Value)>,
    schemes: &KeySchemes,
    in_original: &Index,
    in_target: Index,
    target: &mut Value,
) {
    if items.is_empty() {
        return;
    }
    if target.is_null() {
        *target = Value::Array(Vec::new());
    }
    let Some(target) = target.as_array_mut() else {
        return;
    };
    let mut present: HashSet<String> = in_target.0.into_keys().collect();
    let mut placed = Vec::new();
    let mut others = Vec::new();
    for (element, part) in items {
        let known = |identity: &String| present.contains(identity);
        if element_identity(element).as_ref().is_none_or(known) {
            continue;
        }
        let part = with_keys(element, part);
        present.extend(schemes.identities(&part));
        match in_original.position(element) {
            Some(position) => placed.push((position, part)),
            None => others.push(part),
        }
    }
    placed.sort_by_key(|(position, _)| *position);
    let mut placed = placed.into_iter().peekable();
    let mut merged = Vec::with_capacity(target.len() + placed.len() + others.len());
    for item in target.drain(..) {
        if let Some(position) = schemes.position(&item, in_original) {
            while let Some((_, part)) = placed.next_if(|(other, _)| *other < position) {
                merged.push(part);
            }
        }
        merged.push(item);
    }
    merged.extend(placed.map(|(_, part)| part));
    merged.extend(others);
    *target = merged;
}

/// Restores the ignored parts of an atomically owned value, if the rest still has the same shape.
fn restore(live: &Value, stripped: &Value, target: &mut Value) {
    if target == stripped {
        target.clone_from(live);
        return;
    }
    match (live, stripped, target) {
        (Value::Object(live), Value::Object(stripped), Value::Object(target)) => {
            for (key, value) in live {
                match (stripped.get(key), target.get_mut(key)) {
                    (None, None) => {
                        target.insert(key.clone(), value.clone());
                    }
                    (Some(stripped), Some(target)) if stripped != value => {
                        restore(value, stripped, target);
                    }
                    _ => {}
                }
            }
        }
        (Value::Array(live), Value::Array(stripped), Value::Array(target))
            if live.len() == stripped.len() && live.len() == target.len() =>
        {
            for ((live, stripped), target) in live.iter().zip(stripped).zip(target) {
                if live != stripped {
                    restore(live, stripped, target);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fields(value: &Value) -> &Map<String, Value> {
        value.as_object().unwrap()
    }

    #[test]
    fn only_what_the_manager_applied_counts() {
        let entry = |manager, operation, subresource, version| {
            json!({"manager": manager, "operation": operation, "subresource": subresource,
                "apiVersion": version, "fieldsV1": {"f:x": {}}})
        };
        for (managed, found) in [
            (json!([entry("a", "Apply", "", "v1")]), true),
            (json!([entry("a", "Update", "", "v1")]), false),
            (json!([entry("b", "Apply", "", "v1")]), false),
            (json!([entry("a", "Apply", "status", "v1")]), false),
            (json!([entry("a", "Apply", "", "v2")]), false),
            (json!(null), false),
        ] {
            let live = json!({"metadata": {"managedFields": managed}});
            let applied = applied_fields(&live, "a", Some("v1"));
            assert_eq!(applied.is_some(), found, "{live}");
        }
    }

    fn pod_fields() -> Value {
        json!({
            "f:metadata": {"f:labels": {".": {}, "f:app": {}}},
            "f:spec": {
                "f:containers": {
                    "k:{\"name\":\"a\"}": {".": {}, "f:name": {}, "f:image": {}, "f:args": {}},
                    "k:{\"name\":\"b\"}": {".": {}, "f:name": {}, "f:image": {}},
                },
                "f:finalizers": {"v:\"x\"": {}},
            },
        })
    }

    fn pod() -> Value {
        json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "p", "namespace": "n", "labels": {"app": "1"}},
            "spec": {
                "containers": [
                    {"name": "a", "image": "i:1", "args": ["1", "2"]},
                    {"name": "b", "image": "i:2"},
                ],
                "finalizers": ["x"],
            },
        })
    }

    #[test]
    fn changes_to_unowned_fields_are_not_extracted() {
        let fields_json = pod_fields();
        let mut live = pod();
        let before = extract(fields(&fields_json), &live);
        live["metadata"]["labels"]["other"] = "1".into();
        live["metadata"]["resourceVersion"] = "9".into();
        live["spec"]["containers"][1]["pull"] = "Always".into();
        live["spec"]["finalizers"] = json!(["y", "x"]);
        live["spec"]["containers"]
            .as_array_mut()
            .unwrap()
            .push(json!({"name": "c"}));
        assert_eq!(extract(fields(&fields_json), &live), before);
        for (pointer, value) in [
            ("/metadata/labels/app", json!("2")),
            ("/spec/containers/0/args", json!(["1"])),
            ("/spec/containers/1/name", json!("z")),
            ("/spec/finalizers", json!([])),
        ] {
            let mut changed = live.clone();
            *changed.pointer_mut(pointer).unwrap() = value;
            assert_ne!(extract(fields(&fields_json), &changed), before, "{pointer}");
        }
    }

    #[test]
    fn an_applied_object_is_covered_by_its_fields() {
        let fields_json = pod_fields();
        assert!(covers(fields(&fields_json), &pod()));
        for (pointer, value) in [
            ("/metadata/labels", json!({"app": "1", "x": "2"})),
            ("/metadata/annotations", json!({"a": "b"})),
            ("/spec/containers/1/args", json!(["1"])),
            ("/spec/containers/1/name", json!("c")),
            ("/spec/finalizers", json!(["x", "y"])),
            ("/data", json!({"k": "v"})),
        ] {
            let mut more = pod();
            let (parent, key) = pointer.rsplit_once('/').unwrap();
            more.pointer_mut(parent).unwrap()[key] = value;
            assert!(!covers(fields(&fields_json), &more), "{pointer}");
        }
    }

    fn kept(
        fields_json: &Value,
        live: &Value,
        stripped: &Value,
        original: &Value,
        reduced: &Value,
    ) -> Value {
        let mut target = reduced.clone();
        preserve_ignored(
            fields(fields_json),
            live,
            stripped,
            Some(original),
            &mut target,
        );
        target
    }

    #[test]
    fn an_owned_ignored_field_is_sent_with_its_live_value() {
        let fields_json = json!({"f:spec": {"f:replicas": {}, "f:x": {}}});
        let live = json!({"spec": {"replicas": 2, "x": 1, "y": 3}});
        let stripped = json!({"spec": {"x": 1}});
        let original = json!({"spec": {"replicas": 5, "x": 7}});
        let reduced = json!({"spec": {"x": 7}});
        assert_eq!(
            kept(&fields_json, &live, &stripped, &original, &reduced),
            json!({"spec": {"x": 7, "replicas": 2}})
        );
        let foreign = json!({"f:spec": {"f:x": {}}});
        assert_eq!(
            kept(&foreign, &live, &stripped, &original, &reduced),
            reduced
        );
        // This also works if the parent is missing from the reduced manifest.
        let none = json!({});
        let all_stripped = json!({});
        assert_eq!(
            kept(&fields_json, &live, &all_stripped, &original, &none),
            json!({"spec": {"replicas": 2, "x": 1}})
        );
    }

    #[test]
    fn ignored_list_items_keep_their_position() {
        let item = |name: &str| json!({".": {}, "f:name": {}, (format!("f:{name}")): {}});
        let fields_json = json!({"f:env": {
            "k:{\"name\":\"a\"}": item("value"),
            "k:{\"name\":\"b\"}": item("none"),
            "k:{\"name\":\"c\"}": item("value"),
        }});
        let env = |values: &[(&str, &str)]| {
            let item = |(name, value): &(&str, &str)| json!({"name": name, "value": value});
            json!({"env": values.iter().map(item).collect::<Vec<_>>()})
        };
        // We own item `b`, but another manager now owns its value.
        let live = env(&[("a", "1"), ("b", "9"), ("c", "3"), ("other", "o")]);
        let stripped = env(&[("c", "3"), ("other", "o")]);
        let original = env(&[("c", "4"), ("b", "2"), ("a", "1")]);
        let reduced = env(&[("c", "4")]);
        assert_eq!(
            kept(&fields_json, &live, &stripped, &original, &reduced),
            json!({"env": [
                {"name": "c", "value": "4"}, {"name": "b"}, {"name": "a", "value": "1"},
            ]})
        );
    }

    #[test]
    fn an_ignored_field_of_a_list_item_is_preserved() {
        let fields_json = json!({"f:l": {"k:{\"name\":\"a\"}": {"f:name": {}, "f:image": {}}}});
        let live = json!({"l": [{"name": "a", "image": "live"}]});
        let stripped = json!({"l": [{"name": "a"}]});
        let original = json!({"l": [{"name": "a", "image": "new"}]});
        let reduced = stripped.clone();
        assert_eq!(
            kept(&fields_json, &live, &stripped, &original, &reduced),
            live
        );
        // The manifest dropped the item, but the ignored field keeps it alive.
        assert_eq!(
            kept(&fields_json, &live, &stripped, &json!({}), &json!({})),
            live
        );
    }

    #[test]
    fn ignored_parts_of_atomic_values_are_restored() {
        let fields_json = json!({"f:o": {}, "f:s": {"v:\"x\"": {}, "v:\"y\"": {}}});
        let live = json!({"o": {"a": 1, "l": [{"b": 2, "c": 3}]}, "s": ["x", "y"]});
        let stripped = json!({"o": {"a": 1, "l": [{"c": 3}]}, "s": ["y"]});
        let reduced = json!({"o": {"a": 5, "l": [{"c": 6}]}, "s": ["y"]});
        assert_eq!(
            kept(
                &fields_json,
                &live,
                &stripped,
                &json!({"s": ["x", "y"]}),
                &reduced
            ),
            json!({"o": {"a": 5, "l": [{"b": 2, "c": 6}]}, "s": ["x", "y"]})
        );
        let same = stripped.clone();
        assert_eq!(
            kept(
                &fields_json,
                &live,
                &stripped,
                &json!({"s": ["x", "y"]}),
                &same
            ),
            live
        );
        // If the shapes differ, the manifest wins.
        let other = json!({"o": {"a": 5, "l": []}, "s": ["y"]});
        let result = kept(&fields_json, &live, &stripped, &json!({}), &other);
        assert_eq!(result["o"], other["o"]);
    }

    /// Comparing each item with each field would take billions of steps here.
    #[test]
    fn long_lists_take_linear_time() {
        const LENGTH: usize = 50_000;
        let item = |n: usize| json!({"name": format!("n{n}"), "v": n});
        let key = |n: usize| format!("k:{{\"name\":\"n{n}\"}}");
        let fields_json: Value = (0..LENGTH)
            .map(|n| (key(n), json!({"f:name": {}, "f:v": {}})))
            .collect();
        let fields_json = json!({ "f:l": fields_json });
        let list = |include: &dyn Fn(usize) -> bool| {
            let items: Value = (0..LENGTH).filter(|n| include(*n)).map(item).collect();
            json!({ "l": items })
        };
        let (live, even) = (list(&|_| true), list(&|n| n % 2 == 0));
        assert!(covers(fields(&fields_json), &live));
        assert_eq!(
            extract(fields(&fields_json), &live)["f:l"][key(LENGTH - 1)]["f:v"],
            json!(LENGTH - 1)
        );
        assert_eq!(kept(&fields_json, &live, &even, &live, &even), live);
        let none = json!({ "l": [] });
        assert_eq!(kept(&fields_json, &live, &none, &live, &none), live);
    }

    #[test]
    fn key_sets_per_list_are_limited() {
        let item: Value = (0..=MAX_KEY_SETS)
            .map(|n| (format!("k{n}"), json!(n)))
            .collect();
        let live = json!({ "l": [item] });
        // Key sets beyond the limit are skipped.
        let sets = |count: usize| -> Value {
            let keys = (0..count).map(|n| (format!("k:{{\"k{n}\":{n}}}"), json!({"f:x": {}})));
            json!({ "f:l": keys.collect::<Value>() })
        };
        let found = |count: usize| {
            let parts = extract(fields(&sets(count)), &live);
            parts["f:l"].as_object().unwrap().len()
        };
        assert_eq!(found(MAX_KEY_SETS), MAX_KEY_SETS);
        assert_eq!(found(MAX_KEY_SETS + 1), MAX_KEY_SETS);
    }
}
