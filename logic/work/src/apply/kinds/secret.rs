//! Secret: the manifest owns every entry, except for tokens that the cluster writes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::fields::{Object, entries, fill, metadata_value, preserve};
use super::rule::Rule;
use crate::apply::ApplyError;
use muster_contract::annotations::KEEP_VALUES_ANNOTATION;

/// Default Secret type.
const OPAQUE: &str = "Opaque";

/// Type of Secret to which the cluster adds a token.
const SERVICE_ACCOUNT_TOKEN: &str = "kubernetes.io/service-account-token";

/// A Secret is recreated if its type changes, or if it is immutable and its content changes.
#[derive(Debug)]
pub(super) struct Secret;

impl Rule for Secret {
    fn has_placeholders(&self) -> bool {
        true
    }

    fn prepare(&self, manifest: &mut Object) -> Result<(), ApplyError> {
        fold_string_data(manifest)
    }

    fn preserve(&self, desired: &mut Object, live: &Object) {
        keep_live_values(desired, live);
        preserve(desired, live, "immutable");
        if secret_type(desired) != secret_type(live) {
            return;
        }
        preserve(desired, live, "type");
        if secret_type(desired) == SERVICE_ACCOUNT_TOKEN
            && let Some(Value::Object(existing)) = live.get("data")
            && let Some(data) = entries(desired, "data")
        {
            for key in existing.keys() {
                preserve(data, existing, key);
            }
        }
    }

    fn owned(&self) -> &'static [&'static str] {
        &["data", "type"]
    }

    fn fill_defaults(&self, object: &mut Object) {
        fill(object, "type", OPAQUE);
    }

    fn must_recreate(&self, live: &Object, desired: &Object) -> bool {
        secret_type(live) != secret_type(desired)
            || live.get("immutable") == Some(&Value::Bool(true))
    }
}

/// Returns whether a manifest is a Secret with the [`KEEP_VALUES_ANNOTATION`].
pub(in crate::apply) fn keeps_values(manifest: &Object) -> bool {
    let has = |field, value: &str| manifest.get(field).is_some_and(|it| it == value);
    has("apiVersion", "v1")
        && has("kind", "Secret")
        && metadata_value(manifest, "annotations", KEEP_VALUES_ANNOTATION) == Some("true")
}

/// Gives the keys of a Secret with the [`KEEP_VALUES_ANNOTATION`] the values that they have in
/// `live`. Returns whether it has any such key.
pub fn keep_values(manifest: &mut Value, live: &Value) -> bool {
    let objects = manifest.as_object_mut().zip(live.as_object());
    objects.is_some_and(|(manifest, live)| keep_live_values(manifest, live))
}

fn keep_live_values(manifest: &mut Object, live: &Object) -> bool {
    let existing = live.get("data").and_then(Value::as_object);
    let Some(existing) = existing.filter(|_| keeps_values(manifest)) else {
        return false;
    };
    let mut kept = Object::new();
    for field in ["data", "stringData"] {
        if let Some(Value::Object(values)) = manifest.get_mut(field) {
            values.retain(|key, _| {
                kept.extend(existing.get(key).map(|it| (key.clone(), it.clone())));
                !existing.contains_key(key)
            });
        }
    }
    let has_kept = !kept.is_empty();
    if has_kept && let Some(data) = entries(manifest, "data") {
        data.extend(kept);
    }
    has_kept
}

fn secret_type(secret: &Object) -> &str {
    match secret.get("type").and_then(Value::as_str) {
        None | Some("") => OPAQUE,
        Some(kind) => kind,
    }
}

/// Moves `stringData` into `data` for comparison, as the server does. Malformed values are left for
/// the server to reject.
pub(in crate::apply) fn fold_string_data(secret: &mut Object) -> Result<(), ApplyError> {
    let Some(string_data) = secret.get("stringData").and_then(Value::as_object) else {
        return Ok(());
    };
    let mut data = match secret.get("data") {
        None | Some(Value::Null) => Object::new(),
        Some(Value::Object(data)) => data.clone(),
        Some(_) => return Ok(()),
    };
    for (key, text) in string_data {
        let Some(text) = text.as_str() else {
            return Ok(());
        };
        let encoded = Value::from(STANDARD.encode(text));
        if data.get(key).is_some_and(|existing| *existing != encoded) {
            return Err(ApplyError::SecretDataConflict { key: key.clone() });
        }
        data.insert(key.clone(), encoded);
    }
    secret.remove("stringData");
    secret.insert("data".into(), Value::Object(data));
    Ok(())
}
