//! Reads the objects in a user's YAML or JSON as kubectl does.
//!
//! ```text
//! bytes ─► text (UTF-8, UTF-16) ─► values (JSON, or YAML 1.1) ─► objects (Lists are flattened)
//! ```

mod body;
mod error;
mod keys;
mod scalar;
#[cfg(test)]
mod tests;
mod text;
mod tree;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Map, Value};

pub use self::body::Body;
pub use self::error::{MAX_ALIAS_BYTES, MAX_DEPTH, Problem, ReadError};
pub use self::tree::Limits;

/// The most bytes of all the input of one command. Indented YAML takes three times as many as the
/// JSON of the largest application.
pub const MAX_INPUT_BYTES: usize = 128 << 20;

/// What only an API server writes into `metadata`.
const SERVER_FIELDS: [&str; 8] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "generation",
    "managedFields",
    "resourceVersion",
    "selfLink",
    "uid",
];
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// An object with an `apiVersion`, a kind and a name.
#[derive(Debug, Clone, PartialEq)]
pub struct Document {
    /// Where it starts, such as `web.yaml:12` or `list.json:1: items[3]`.
    pub origin: String,
    /// Its fields, without those that the server it was exported from has added.
    pub object: Value,
}

impl Document {
    /// Returns its kind.
    pub fn kind(&self) -> &str {
        self.object["kind"].as_str().unwrap_or_default()
    }

    /// Returns its name.
    pub fn name(&self) -> &str {
        self.object["metadata"]["name"].as_str().unwrap_or_default()
    }

    /// Returns its namespace, if it has one.
    pub fn namespace(&self) -> Option<&str> {
        let namespace = self.object["metadata"]["namespace"].as_str();
        namespace.filter(|it| !it.is_empty())
    }
}

/// `web.yaml:12: Deployment web`
impl fmt::Display for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.origin)?;
        match (self.kind(), self.name()) {
            ("", "") => Ok(()),
            (one, "") | ("", one) => write!(f, ": {one}"),
            (kind, name) => write!(f, ": {kind} {name}"),
        }
    }
}

/// Returns the objects in the contents of a file.
///
/// # Errors
///
/// Fails on the first document that is malformed, exceeds a limit or is not a named object.
pub fn read(file: &str, bytes: &[u8]) -> Result<Vec<Document>, ReadError> {
    let mut documents = Vec::new();
    for (line, object) in values(file, bytes)? {
        if !object.is_null() {
            let origin = format!("{file}:{line}");
            flatten(Document { origin, object }, &mut documents)?;
        }
    }
    Ok(documents)
}

/// Returns the contents of a file as text, without a byte order mark.
///
/// # Errors
///
/// Fails unless they are UTF-8, or UTF-16 with a byte order mark.
pub fn decode<'a>(file: &str, bytes: &'a [u8]) -> Result<Cow<'a, str>, ReadError> {
    text::decode(bytes).map_err(|at| located(file, at))
}

fn located(file: &str, (line, problem): (usize, Problem)) -> ReadError {
    ReadError {
        place: format!("{file}:{line}"),
        problem,
    }
}

/// Returns the documents of any shape in the contents of a file, each with its first line.
///
/// # Errors
///
/// Fails on the first document that is malformed or exceeds a limit.
pub fn values(file: &str, bytes: &[u8]) -> Result<Vec<(usize, Value)>, ReadError> {
    tree::parse(&decode(file, bytes)?).map_err(|at| located(file, at))
}

/// Returns the line of each outermost key, in contents that [`values`] has accepted.
///
/// # Errors
///
/// Fails if a mapping at any depth has a key twice.
pub fn unique_keys(file: &str, bytes: &[u8]) -> Result<BTreeMap<String, usize>, ReadError> {
    keys::lines(&decode(file, bytes)?).map_err(|at| located(file, at))
}

fn flatten(mut document: Document, out: &mut Vec<Document>) -> Result<(), ReadError> {
    let refused = |document: &Document, problem| ReadError {
        place: document.to_string(),
        problem,
    };
    let item_kind = document.kind().strip_suffix("List").map(str::to_owned);
    let item_kind = item_kind.filter(|it| it.is_empty() || document.object.get("items").is_some());
    let Some(item_kind) = item_kind else {
        check(&document.object).map_err(|problem| refused(&document, problem))?;
        remove_server_fields(&mut document.object);
        out.push(document);
        return Ok(());
    };
    let items = match document.object["items"].take() {
        Value::Array(items) => items,
        Value::Null => Vec::new(),
        _ => return Err(refused(&document, Problem::Type("items".into(), "a list"))),
    };
    for (index, mut object) in items.into_iter().enumerate() {
        // The API server leaves the type out of the items of a typed list.
        if object.is_object() && object["kind"].is_null() && object["apiVersion"].is_null() {
            object["kind"] = item_kind.as_str().into();
            object["apiVersion"] = document.object["apiVersion"].clone();
        }
        let origin = format!("{}: items[{index}]", document.origin);
        flatten(Document { origin, object }, out)?;
    }
    Ok(())
}

fn check(object: &Value) -> Result<(), Problem> {
    if !object.is_object() {
        return Err(Problem::NotAnObject);
    }
    let api_version = object["apiVersion"].as_str().unwrap_or_default();
    if api_version.starts_with("kustomize.config.k8s.io/") {
        return Err(Problem::Kustomization);
    }
    let metadata = &object["metadata"];
    for (field, value, is_required) in [
        ("apiVersion", &object["apiVersion"], true),
        ("kind", &object["kind"], true),
        ("metadata.name", &metadata["name"], true),
        ("metadata.namespace", &metadata["namespace"], false),
    ] {
        match value {
            Value::String(text) if !text.is_empty() => {}
            Value::String(_) | Value::Null if is_required => return Err(Problem::Missing(field)),
            Value::String(_) | Value::Null => {}
            _ => return Err(Problem::NotText(field.to_owned())),
        }
    }
    for field in ["labels", "annotations"] {
        let mut entries = match &metadata[field] {
            Value::Object(entries) => entries.iter(),
            Value::Null => continue,
            _ => return Err(Problem::Type(format!("metadata.{field}"), "a mapping")),
        };
        if let Some((key, _)) = entries.find(|(_, it)| !it.is_string() && !it.is_null()) {
            return Err(Problem::NotText(format!("metadata.{field}.{key}")));
        }
    }
    Ok(())
}

fn remove_server_fields(object: &mut Value) {
    let Some(metadata) = object["metadata"].as_object_mut() else {
        return;
    };
    let has = |field| metadata.get(field).is_some_and(|it| !it.is_null());
    let is_exported = has("uid") || has("resourceVersion");
    metadata.retain(|field, _| !SERVER_FIELDS.contains(&&**field));
    if let Some(Value::Object(annotations)) = metadata.get_mut("annotations")
        && annotations.remove(LAST_APPLIED).is_some()
        && annotations.is_empty()
    {
        metadata.remove("annotations");
    }
    if is_exported {
        // Another cluster has no owner with that UID, so it would collect the object as garbage.
        metadata.remove("ownerReferences");
        object.as_object_mut().map(|it| Map::remove(it, "status"));
    }
}
