//! Compares two states of an object.

use std::collections::BTreeMap;

use muster_apimachinery::fieldpath::{Branch, Element, FieldSet, same};
use serde_json::{Map, Value};

use super::shape::{Form, ListForm, MapForm, Place};

/// The added, modified and removed paths.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    pub(super) added: FieldSet,
    pub(super) modified: FieldSet,
    pub(super) removed: FieldSet,
}

impl Comparison {
    /// Compares two states of an object.
    pub(super) fn of(place: Place<'_>, old: &Value, new: &Value) -> Self {
        let [added, modified, removed] = compare(place, Some(old), Some(new)).below;
        Self {
            added,
            modified,
            removed,
        }
    }

    /// Takes out fields that the server does not let this kind of write change.
    pub(super) fn without(self, ignored: &FieldSet) -> Self {
        Self {
            added: self.added.recursive_difference(ignored),
            modified: self.modified.recursive_difference(ignored),
            removed: self.removed.recursive_difference(ignored),
        }
    }

    /// The paths whose value is new.
    pub(super) fn set(&self) -> FieldSet {
        self.modified.union(&self.added)
    }
}

/// The index of each kind of change in a [`Difference`].
const ADDED: usize = 0;
const MODIFIED: usize = 1;
const REMOVED: usize = 2;

/// How one value has changed.
#[derive(Default)]
struct Difference {
    itself: [bool; 3],
    below: [FieldSet; 3],
}

impl Difference {
    fn with(mut self, change: usize) -> Self {
        self.itself[change] = true;
        self
    }
}

/// Collects the differences of a value's fields or items.
#[derive(Default)]
struct Children([Vec<Branch>; 3]);

impl Children {
    fn add(&mut self, step: impl Fn() -> Element, difference: Difference) {
        let changes = difference.itself.into_iter().zip(difference.below);
        for (branches, (member, below)) in self.0.iter_mut().zip(changes) {
            if member || !below.is_empty() {
                branches.push(Branch {
                    step: step(),
                    member,
                    below,
                });
            }
        }
    }

    fn finish(self) -> Difference {
        Difference {
            below: self.0.map(FieldSet::from_iter),
            ..Difference::default()
        }
    }
}

fn compare(place: Place<'_>, old: Option<&Value>, new: Option<&Value>) -> Difference {
    let known = |value: Option<&Value>| value.is_some_and(|v| !v.is_null());
    let old_form = place.form(if known(old) { old } else { new });
    let new_form = place.form(if known(new) { new } else { old });
    let mut difference = walk(new_form, old, new);
    if !old_form.is_like(&new_form) {
        // The form has changed, so all old paths are removed and all new ones added.
        let other = walk(old_form, old, new);
        for change in [ADDED, MODIFIED, REMOVED] {
            difference.itself[change] |= other.itself[change];
            difference.below[change] = difference.below[change].union(&other.below[change]);
        }
    }
    match (old, new) {
        (None, _) => difference.with(ADDED),
        (_, None) => difference.with(REMOVED),
        _ => difference,
    }
}

/// Compares two values of one form. Empty maps and lists are compared as wholes.
fn walk(form: Form<'_>, old: Option<&Value>, new: Option<&Value>) -> Difference {
    let has_fields = |value| fields(value).is_some_and(|map| !map.is_empty());
    match (form, old.zip(new)) {
        (Form::Map(map), _) if has_fields(old) || has_fields(new) => {
            maps(map, fields(old), fields(new))
        }
        (Form::List(list), _) if !items(old).is_empty() || !items(new).is_empty() => {
            lists(&list, items(old), items(new))
        }
        (_, Some((old, new))) if !same(old, new) => Difference::default().with(MODIFIED),
        _ => Difference::default(),
    }
}

fn maps(
    map: MapForm<'_>,
    old: Option<&Map<String, Value>>,
    new: Option<&Map<String, Value>>,
) -> Difference {
    let in_new = new
        .into_iter()
        .flatten()
        .map(|(name, b)| (name, old.and_then(|o| o.get(name)), Some(b)));
    let removed = old
        .into_iter()
        .flatten()
        .filter(|(name, _)| new.is_none_or(|n| !n.contains_key(*name)))
        .map(|(name, a)| (name, Some(a), None));
    let mut children = Children::default();
    for (name, a, b) in in_new.chain(removed).filter(|(_, a, b)| a != b) {
        let (place, _) = map.field(name).unwrap_or((Place::Deduced, false));
        children.add(|| Element::field(name), compare(place, a, b));
    }
    children.finish()
}

fn lists(list: &ListForm<'_>, old: &[Value], new: &[Value]) -> Difference {
    let mut pairs: BTreeMap<Element, [Vec<&Value>; 2]> = BTreeMap::new();
    for (side, items) in [old, new].into_iter().enumerate() {
        for item in items {
            if let Ok(step) = list.step(item) {
                pairs.entry(step).or_default()[side].push(item);
            }
        }
    }
    let item = |old: &[&Value], new: &[&Value]| {
        if old == new {
            return Difference::default();
        }
        compare(list.item, old.first().copied(), new.first().copied())
    };
    let mut children = Children::default();
    for (step, [old, new]) in pairs {
        let difference = match (&old[..], &new[..]) {
            ([] | [_], [] | [_]) => item(&old, &new),
            // Duplicates count as one value.
            ([_, _, ..], [] | [_]) => item(&[], &new).with(REMOVED),
            ([] | [_], [_, _, ..]) => item(&old, &[]).with(ADDED),
            _ if old.len() == new.len() && old.iter().zip(&new).all(|(a, b)| same(a, b)) => {
                continue;
            }
            _ => Difference::default().with(MODIFIED),
        };
        children.add(|| step.clone(), difference);
    }
    children.finish()
}

fn fields(value: Option<&Value>) -> Option<&Map<String, Value>> {
    value.and_then(Value::as_object)
}

fn items(value: Option<&Value>) -> &[Value] {
    value.and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use super::super::shape::samples;
    use super::*;
    use serde_json::json;

    #[test]
    fn changes_are_reported_by_path() {
        let schema = samples::schema();
        let place = Place::object(Some(&schema));
        let none = json!({});
        // old, new, then what was added, modified and removed.
        let cases = [
            (
                json!({"size": 1}),
                json!({"size": 1.0}),
                none.clone(),
                none.clone(),
                none.clone(),
            ),
            (
                json!({"size": 1, "args": ["a"]}),
                json!({"size": 2, "args": ["b"]}),
                none.clone(),
                json!({"f:size": {}, "f:args": {}}),
                none.clone(),
            ),
            (
                json!({"tags": {"a": "1"}}),
                json!({"tags": {"b": "1"}}),
                json!({"f:tags": {"f:b": {}}}),
                none.clone(),
                json!({"f:tags": {"f:a": {}}}),
            ),
            (
                json!({}),
                json!({"tags": {"a": "1"}, "names": ["x"]}),
                json!({"f:tags": {".": {}, "f:a": {}}, "f:names": {".": {}, "v:\"x\"": {}}}),
                none.clone(),
                none.clone(),
            ),
            (
                json!({"parts": [{"name": "a", "count": 1}]}),
                json!({"parts": [{"name": "b"}, {"name": "a", "kind": "plain", "count": 2}]}),
                json!({"f:parts": {
                    "k:{\"kind\":\"plain\",\"name\":\"a\"}": {"f:kind": {}},
                    "k:{\"kind\":\"plain\",\"name\":\"b\"}": {".": {}, "f:name": {}},
                }}),
                json!({"f:parts": {"k:{\"kind\":\"plain\",\"name\":\"a\"}": {"f:count": {}}}}),
                none.clone(),
            ),
            // Order has no owner.
            (
                json!({"names": ["a", "b"]}),
                json!({"names": ["b", "a"]}),
                none.clone(),
                none.clone(),
                none.clone(),
            ),
            (
                json!({"names": ["a"]}),
                json!({"names": ["a", "a"]}),
                json!({"f:names": {"v:\"a\"": {}}}),
                none.clone(),
                json!({"f:names": {"v:\"a\"": {}}}),
            ),
            (
                json!({"free": {"a": {"b": 1}}}),
                json!({"free": {"a": 5}}),
                none.clone(),
                json!({"f:free": {"f:a": {}}}),
                json!({"f:free": {"f:a": {"f:b": {}}}}),
            ),
            (
                json!({"tags": {}}),
                json!({"tags": null}),
                none.clone(),
                json!({"f:tags": {}}),
                none,
            ),
        ];
        let wrap = |fields: Value| match &fields {
            Value::Object(inner) if inner.is_empty() => fields,
            _ => json!({"f:spec": fields}),
        };
        for (old, new, added, modified, removed) in cases {
            let comparison = Comparison::of(place, &json!({"spec": old}), &json!({"spec": new}));
            assert_eq!(
                comparison.added.to_json(),
                wrap(added),
                "added: {old} {new}"
            );
            assert_eq!(
                comparison.modified.to_json(),
                wrap(modified),
                "modified: {old} {new}"
            );
            assert_eq!(
                comparison.removed.to_json(),
                wrap(removed),
                "removed: {old} {new}"
            );
        }
    }

    #[test]
    fn fields_that_cannot_change_are_left_out_with_all_below() {
        let change = Comparison::of(
            Place::Deduced,
            &json!({}),
            &json!({"status": {"a": 1}, "spec": 1}),
        );
        let left = change.without(&FieldSet::of_fields(&[&["status"]]));
        assert_eq!(left.added.to_json(), json!({"f:spec": {}}));
    }
}
