//! Secret: the manifest owns every entry, except for tokens that the cluster writes.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::fields::{Object, entries, fill, preserve};
use super::rule::Rule;
use crate::apply::ApplyError;

/// Default Secret type.
const OPAQUE: &str = "Opaque";

/// Type of Secret to which the cluster adds a token.
const SERVICE_ACCOUNT_TOKEN: &str = "kubernetes.io/service-account-token";

/// A Secret is recreated if its type changes, or if it is immutable and its content changes.
#[derive(Debug)]
pub(super) struct Secret;

impl Rule for Secret {
    fn prepare(&self, manifest: &mut Object) -> Result<(), ApplyError> {
        fold_string_data(manifest)
    }

    fn preserve(&self, desired: &mut Object, live: &Object) {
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
