//! The part of a live object that its manifest mentions.
//!
//! The server drops zero values and unknown fields, and webhooks rewrite and append. While this part
//! stays as the server returned it from our write, another write would only do the same again.

use serde_json::Value;

/// Returns the fields of `live` that `manifest` has. Lists keep their extra items, and selectors
/// their extra keys, because those change the meaning.
pub(super) fn project(live: &Value, manifest: &Value) -> Value {
    match (live, manifest) {
        (_, Value::Object(fields)) if live.is_object() || live.is_null() => {
            let field = |(key, wanted): (&String, &Value)| {
                // The label or annotation `a-` asks for the removal of `a`.
                let value = live.get(key).or_else(|| live.get(key.strip_suffix('-')?));
                let value = value.unwrap_or(&Value::Null);
                let part = match &**key {
                    "selector" | "f:selector" => value.clone(),
                    // Templates leave these behind, and mean nothing by them.
                    _ if wanted.is_null() && !key.ends_with('-') => Value::Null,
                    _ => project(value, wanted),
                };
                (key.clone(), part)
            };
            Value::Object(fields.iter().map(field).collect())
        }
        (Value::Array(items), Value::Array(wanted)) => {
            let item = |(at, item): (usize, &Value)| match wanted.get(at) {
                Some(wanted) => project(item, wanted),
                None => item.clone(),
            };
            items.iter().enumerate().map(item).collect()
        }
        _ => live.clone(),
    }
}
