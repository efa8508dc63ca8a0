//! Valid inputs, from the golden results and the captures.

use std::path::Path;

use serde_json::Value;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

pub(crate) fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(REPOSITORY).join(path)).unwrap()
}

/// Returns the files of a directory that have this extension, in the order of their names.
pub(crate) fn files(dir: &str, extension: &str) -> Vec<String> {
    let entries = Path::new(REPOSITORY).join(dir).read_dir().unwrap();
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.retain(|path| path.extension().is_some_and(|it| it == extension));
    paths.sort();
    paths
        .iter()
        .map(|path| std::fs::read_to_string(path).unwrap())
        .collect()
}

pub(crate) fn golden(name: &str) -> Value {
    serde_json::from_str(&read(&format!("tests/golden/{name}.json"))).unwrap()
}

/// Returns the objects that the records of a golden file are evaluated on.
pub(crate) fn golden_objects(name: &str) -> Vec<Value> {
    golden(name)["objects"]
        .as_object()
        .unwrap()
        .values()
        .cloned()
        .collect()
}

/// Returns the values of all fields of this name, at any depth.
pub(crate) fn values_of(key: &str, within: &Value) -> Vec<Value> {
    let children = match within {
        Value::Array(items) => items.iter().collect(),
        Value::Object(fields) => fields.values().collect(),
        _ => Vec::new(),
    };
    let below = children.into_iter().flat_map(|child| values_of(key, child));
    within.get(key).cloned().into_iter().chain(below).collect()
}

/// Returns the rows of the differential test: a `path`, an `object` and a `change` for each kind.
pub(crate) fn kinds() -> Vec<Value> {
    serde_saphyr::from_str(&read("tests/stories/clients/differential/kinds.yaml")).unwrap()
}

/// Returns objects of many kinds, some with a status.
pub(crate) fn objects() -> Vec<Value> {
    let named = kinds().into_iter().map(|mut kind| {
        kind["object"]["metadata"]["name"] = "a".into();
        kind["object"].take()
    });
    named
        .chain(golden_objects("feedback"))
        .chain(golden_objects("conditions"))
        .collect()
}
