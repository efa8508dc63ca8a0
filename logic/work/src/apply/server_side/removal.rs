//! Removes fields from an object by concrete path, JSON pointer or JSONPath.

use std::collections::{BTreeMap, HashSet};
use std::ptr;

use muster_apimachinery::jsonpath::JsonPath;
use serde_json::{Map, Value};
use thiserror::Error;

/// One segment of a [`FieldPath`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Entry of an object.
    Key(String),
    /// List item. A negative index counts from the end.
    Index(isize),
    /// Half-open range of list items.
    Range(Option<isize>, Option<isize>),
}

/// A path from the root of an object to one of its values.
pub(super) type FieldPath = Vec<Step>;

/// Maximum number of values that one removal may visit, with ranges expanded.
pub(super) const MAX_PATH_STEPS: usize = 1_000_000;

/// The paths visit more than [`MAX_PATH_STEPS`] values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TooManySteps;

/// Removes the values at `paths`, skipping paths that do not exist. All paths are resolved against
/// the original object. Nothing is removed if the limit is exceeded.
pub(super) fn remove_paths(object: &mut Value, paths: &[FieldPath]) -> Result<(), TooManySteps> {
    let mut selection = Selection::default();
    let mut steps_left = MAX_PATH_STEPS;
    for path in paths {
        selection.select(object, path, &mut steps_left)?;
    }
    selection.remove_selected(object);
    Ok(())
}

/// The parts of a value that are selected for removal.
#[derive(Default)]
struct Selection {
    /// Whether the whole value is removed.
    whole: bool,
    entries: BTreeMap<String, Self>,
    items: BTreeMap<usize, Self>,
}

impl Selection {
    fn select(
        &mut self,
        value: &Value,
        path: &[Step],
        steps_left: &mut usize,
    ) -> Result<(), TooManySteps> {
        *steps_left = steps_left.checked_sub(1).ok_or(TooManySteps)?;
        let Some((step, rest)) = path.split_first() else {
            self.whole = true;
            return Ok(());
        };
        match (step, value) {
            (Step::Key(key), Value::Object(entries)) => {
                if let Some(value) = entries.get(key) {
                    let child = self.entries.entry(key.clone()).or_default();
                    child.select(value, rest, steps_left)?;
                }
            }
            (Step::Index(index), Value::Array(items)) => {
                let index = from_start(*index, items.len());
                if let Some(index) = index
                    && let Some(value) = items.get(index.unsigned_abs())
                {
                    let child = self.items.entry(index.unsigned_abs()).or_default();
                    child.select(value, rest, steps_left)?;
                }
            }
            (Step::Range(from, to), Value::Array(items)) => {
                let bound = |bound: Option<isize>, otherwise: usize| match bound {
                    None => otherwise,
                    Some(bound) => from_start(bound, items.len())
                        .map_or(0, isize::unsigned_abs)
                        .min(items.len()),
                };
                let (from, to) = (bound(*from, 0), bound(*to, items.len()));
                for (index, value) in items.iter().enumerate().take(to).skip(from) {
                    let child = self.items.entry(index).or_default();
                    child.select(value, rest, steps_left)?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Removes the selected parts of a value, but not the value itself.
    fn remove_selected(&self, value: &mut Value) {
        match value {
            Value::Object(entries) => {
                for (key, selection) in &self.entries {
                    if selection.whole {
                        entries.remove(key);
                    } else if let Some(value) = entries.get_mut(key) {
                        selection.remove_selected(value);
                    }
                }
            }
            Value::Array(items) => {
                let mut index = 0..;
                items.retain_mut(|item| {
                    let selection = index.next().and_then(|index| self.items.get(&index));
                    match selection {
                        Some(selection) if selection.whole => false,
                        Some(selection) => {
                            selection.remove_selected(item);
                            true
                        }
                        None => true,
                    }
                });
            }
            _ => {}
        }
    }
}

fn from_start(index: isize, length: usize) -> Option<isize> {
    let index = if index < 0 {
        index.checked_add_unsigned(length)?
    } else {
        index
    };
    (index >= 0).then_some(index)
}

/// An invalid list index in a JSON pointer. A missing field is not an error.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum PointerError {
    /// The last segment indexes a list but is not a number.
    #[error("{0:?} is not a valid list index")]
    InvalidIndex(String),
    /// The last segment is past the end of the list.
    #[error("index {index} is out of range for a list of {length}")]
    OutOfRange {
        /// The index.
        index: usize,
        /// Length of the list.
        length: usize,
    },
}

/// Removes the target of a JSON pointer (RFC 6901), as a JSON Patch would. A malformed pointer or a
/// missing field removes nothing.
pub(super) fn remove_pointer(object: &mut Value, pointer: &str) -> Result<(), PointerError> {
    let Some((parent, last)) = pointer.rsplit_once('/') else {
        return Ok(());
    };
    if !pointer.starts_with('/') {
        return Ok(());
    }
    let last = last.replace("~1", "/").replace("~0", "~");
    match object.pointer_mut(parent) {
        Some(Value::Object(entries)) => {
            entries.remove(&last);
        }
        Some(Value::Array(items)) => {
            let length = items.len();
            let index = last
                .parse()
                .map_err(|_| PointerError::InvalidIndex(last.clone()))?;
            if index >= length {
                return Err(PointerError::OutOfRange { index, length });
            }
            items.remove(index);
        }
        _ => {}
    }
    Ok(())
}

/// A JSONPath split into a path to the parent objects and the key to remove from them.
///
/// Like upstream, we split at the last dot, so list items and keys that contain dots cannot be
/// removed. A path that is invalid or matches nothing removes nothing.
#[derive(Debug, Clone)]
pub(super) struct PathToKey {
    /// `None` is the root.
    parent: Option<JsonPath>,
    key: String,
}

impl PathToKey {
    /// Compiles `path`. Returns `None` if it can never match.
    pub(super) fn compile(path: &str) -> Option<Self> {
        let (parent, key) = path.rsplit_once('.')?;
        let parent = match parent {
            "" => None,
            parent => Some(JsonPath::parse(parent).ok()?),
        };
        Some(Self {
            parent,
            key: key.to_owned(),
        })
    }

    pub(super) fn remove(&self, object: &mut Value) {
        let Some(path) = &self.parent else {
            if let Value::Object(entries) = object {
                entries.remove(&self.key);
            }
            return;
        };
        // Evaluation returns shared references, so locate the matches again by address.
        let found: HashSet<*const Value> = match path.eval(object) {
            Ok(found) => found
                .iter()
                .flat_map(|matches| matches.iter())
                .map(|found| ptr::from_ref(found.value()))
                .collect(),
            Err(_) => return,
        };
        if !found.is_empty() {
            remove_key_from(object, &found, &self.key);
        }
    }
}

fn remove_key_from(value: &mut Value, found: &HashSet<*const Value>, key: &str) {
    let is_found = found.contains(&ptr::from_ref(value));
    match value {
        Value::Object(entries) => {
            // Recurse first, because a removal moves the following entries in memory.
            entries
                .values_mut()
                .for_each(|value| remove_key_from(value, found, key));
            if is_found {
                entries.remove(key);
            }
        }
        Value::Array(items) => items
            .iter_mut()
            .for_each(|value| remove_key_from(value, found, key)),
        _ => {}
    }
}

/// Converts whole floats to integers. This mimics the JSON round trip that upstream performs in Go
/// for JSON pointers. It only affects how the object is printed.
pub(super) fn round_trip_doubles(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            let mut text = String::new();
            muster_apimachinery::go_format::write_json(&mut text, value);
            if let Ok(integer) = text.parse::<i64>() {
                *value = integer.into();
            }
        }
        Value::Object(entries) => entries.values_mut().for_each(round_trip_doubles),
        Value::Array(items) => items.iter_mut().for_each(round_trip_doubles),
        _ => {}
    }
}

/// Returns the entries of `value` if it is an object.
pub(super) fn entries(value: Option<&Value>) -> Option<&Map<String, Value>> {
    value.and_then(Value::as_object)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object() -> Value {
        json!({
            "l": [{"n": "a", "v": 1}, {"n": "b", "v": 2}, {"n": "c", "v": 3}],
            "a/b": 1, "a~b": 2, "a.b": 3, "s": "text", "e": [],
        })
    }

    #[test]
    fn pointers_remove_existing_values() {
        for (pointer, remaining) in [
            (
                "/l/0/v",
                json!([{"n": "a"}, {"n": "b", "v": 2}, {"n": "c", "v": 3}]),
            ),
            ("/l/1", json!([{"n": "a", "v": 1}, {"n": "c", "v": 3}])),
            ("/l", Value::Null),
        ] {
            let mut object = object();
            remove_pointer(&mut object, pointer).unwrap();
            assert_eq!(object["l"], remaining, "{pointer}");
        }
        for (pointer, key) in [("/a~1b", "a/b"), ("/a~0b", "a~b"), ("/a.b", "a.b")] {
            let mut object = object();
            remove_pointer(&mut object, pointer).unwrap();
            assert!(object.get(key).is_none(), "{pointer}");
        }
    }

    #[test]
    fn unmatched_pointers_remove_nothing() {
        for pointer in [
            "", "l", "/", "/no", "/no/no", "/s/x", "/l/7/v", "l/0", "/l/x/v",
        ] {
            let mut changed = object();
            remove_pointer(&mut changed, pointer).unwrap();
            assert_eq!(changed, object(), "{pointer}");
        }
    }

    #[test]
    fn invalid_list_indexes_are_errors() {
        for (pointer, text) in [
            ("/l/3", "index 3 is out of range for a list of 3"),
            ("/e/0", "index 0 is out of range for a list of 0"),
            ("/l/x", "\"x\" is not a valid list index"),
            ("/l/-", "\"-\" is not a valid list index"),
        ] {
            let error = remove_pointer(&mut object(), pointer).unwrap_err();
            assert_eq!(error.to_string(), text);
        }
    }

    #[test]
    fn json_paths_remove_the_key_from_every_match() {
        let mut object = object();
        for path in [
            ".l[*].v",
            ".l[?(@.n==\"b\")].n",
            ".s",
            ".e.x",
            ".s.x",
            ".l[0]",
            "s",
            "l.n",
        ] {
            if let Some(path) = PathToKey::compile(path) {
                path.remove(&mut object);
            }
        }
        let remaining = json!({
            "l": [{"n": "a"}, {}, {"n": "c"}],
            "a/b": 1, "a~b": 2, "a.b": 3, "e": [],
        });
        assert_eq!(object, remaining);
        for path in ["", ".l[?(", ".x[.y", "s"] {
            let removed = PathToKey::compile(path).map(|path| path.remove(&mut object));
            assert_eq!((removed, &object), (removed, &remaining), "{path}");
        }
    }

    #[test]
    fn nested_matches_all_lose_the_key() {
        let mut object = json!({"a": {"b": {"x": 1, "b": {"x": 2, "y": {"b": {"x": 3}}}}}});
        PathToKey::compile(".a..b.x").unwrap().remove(&mut object);
        assert_eq!(object, json!({"a": {"b": {"b": {"y": {"b": {}}}}}}));
    }

    #[test]
    fn paths_are_resolved_against_the_original_object() {
        let index = |index| vec![Step::Key("l".to_owned()), Step::Index(index)];
        let mut changed = object();
        remove_paths(
            &mut changed,
            &[index(0), index(1), index(-3), index(9), index(-9)],
        )
        .unwrap();
        assert_eq!(changed["l"], json!([{"n": "c", "v": 3}]));
        let mut changed = object();
        let range = vec![Step::Key("l".to_owned()), Step::Range(Some(-2), None)];
        remove_paths(&mut changed, &[range, vec![Step::Key("s".to_owned())]]).unwrap();
        assert_eq!(changed["l"], json!([{"n": "a", "v": 1}]));
        assert!(changed.get("s").is_none());
    }

    #[test]
    fn path_steps_are_limited() {
        let list: Value = (0..999).collect();
        let all = vec![Step::Range(None, None)];
        let paths = vec![all; MAX_PATH_STEPS / 1_000];
        let mut changed = list.clone();
        remove_paths(&mut changed, &paths).unwrap();
        assert_eq!(changed, json!([]));
        let mut changed = list.clone();
        let more = [&*paths, &[FieldPath::new()]].concat();
        assert_eq!(remove_paths(&mut changed, &more), Err(TooManySteps));
        assert_eq!(changed, list);
    }
}
