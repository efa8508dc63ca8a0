//! Keeps the data of Secrets out of texts that more people can read: statuses, events and logs.

use serde_json::Value;

use crate::manifest::Gvk;

const DATA_FIELDS: [&str; 2] = ["data", "stringData"];
/// Annotation in which `kubectl apply` stores the applied object, including its data.
const LAST_APPLIED_ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";
const HIDDEN: &str = "(hidden)";
/// Shorter values would match the ordinary words of a message.
const MIN_HIDDEN_BYTES: usize = 6;
/// Each value is searched for, so a longer message is cut instead.
const MAX_MESSAGE_BYTES: usize = 2048;

/// The `data` of a Secret that gets its values by reference. A cluster refuses it, so a hub that knows
/// no references cannot empty the Secret.
pub const UNRESOLVED: &str = "from secretRefs";

/// Returns whether objects of this type are Secrets.
pub fn is_secret(gvk: Gvk<'_>) -> bool {
    gvk.group.is_empty() && gvk.kind == "Secret"
}

/// Returns a copy of a Secret without its data.
pub fn without_data(secret: &Value) -> Value {
    // Clone field by field, so that the data is never copied.
    let fields = secret.as_object().into_iter().flatten();
    let mut copy: Value = fields
        .filter(|(key, _)| !DATA_FIELDS.contains(&key.as_str()))
        .map(|(key, value)| (key.clone(), value.clone()))
        .collect();
    if let Some(Value::Object(annotations)) = copy.pointer_mut("/metadata/annotations") {
        annotations.remove(LAST_APPLIED_ANNOTATION);
    }
    copy
}

/// Hides the values of all Secrets in a document, and the overrides that patch them. Returns whether
/// there were any.
pub fn mask(document: &mut Value) -> bool {
    fn hide(value: &mut Value) -> bool {
        match value {
            Value::Null => false,
            Value::String(text) if text == UNRESOLVED => false,
            Value::Array(all) => {
                all.iter_mut()
                    .filter_map(|it| hide(it).then_some(()))
                    .count()
                    > 0
            }
            Value::Object(all) => {
                all.values_mut()
                    .filter_map(|it| hide(it).then_some(()))
                    .count()
                    > 0
            }
            other => {
                *other = HIDDEN.into();
                true
            }
        }
    }
    let hidden: &[&str] = if is_secret(Gvk::of(document)) {
        &DATA_FIELDS
    } else if document["target"]["kind"] == "Secret" {
        &["jsonPatch", "strategicMerge"]
    } else {
        &[]
    };
    let mut found = false;
    match document {
        Value::Array(all) => all.iter_mut().for_each(|it| found |= mask(it)),
        Value::Object(fields) => {
            for (key, value) in fields {
                let is_copy = key == LAST_APPLIED_ANNOTATION
                    && value.as_str().is_some_and(|it| it.contains("\"Secret\""));
                found |= if is_copy || hidden.contains(&key.as_str()) {
                    hide(value)
                } else {
                    mask(value)
                };
            }
        }
        _ => {}
    }
    found
}

/// Removes the data of a Secret from the message with which an API server has refused it.
pub fn redact(message: &str, secret: &Value) -> String {
    // Server-side apply prints a value of the wrong type in Go's syntax.
    let mut message = match message.split_once(", got ") {
        Some((before, _)) => format!("{before}, got {HIDDEN}"),
        None => message.to_owned(),
    };
    if message.len() > MAX_MESSAGE_BYTES {
        // It probably quotes the whole object.
        let end = message.find(['"', '{']).unwrap_or(0);
        return format!("{}{HIDDEN}", &message[..end]);
    }
    let fields = DATA_FIELDS
        .iter()
        .filter_map(|field| secret.get(field)?.as_object());
    for value in fields.flatten().filter_map(|(_, value)| value.as_str()) {
        if value.len() >= MIN_HIDDEN_BYTES {
            message = message.replace(value, HIDDEN);
        }
    }
    message
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn masking_hides_every_value_of_a_secret_and_nothing_else() {
        let secret = |data: Value| json!({"apiVersion": "v1", "kind": "Secret", "data": data});
        let copy = json!({LAST_APPLIED_ANNOTATION: secret(json!({"a": "hunter2"})).to_string()});
        for (mut document, has_values) in [
            (json!({"items": [secret(json!({"a": "hunter2"}))]}), true),
            (secret(json!(["hunter2"])), true),
            (
                json!({"kind": "ManifestWork", "metadata": {"annotations": copy}}),
                true,
            ),
            (
                json!({"target": {"kind": "Secret"}, "jsonPatch": [{"value": "hunter2"}]}),
                true,
            ),
            (secret(json!({})), false),
            (secret(UNRESOLVED.into()), false),
            (
                json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "b"}}),
                false,
            ),
        ] {
            let before = document.clone();
            assert_eq!(
                (mask(&mut document), document != before),
                (has_values, has_values),
                "{before}"
            );
            assert!(!document.to_string().contains("hunter2"));
        }
    }

    #[test]
    fn a_refusal_keeps_its_reason_and_loses_the_data() {
        let secret =
            json!({"data": {"a": "aHVudGVyMg==", "short": "a"}, "stringData": {"b": "hunter2"}});
        let long = format!(
            "invalid: {{\"b\": \"hunter2\", \"c\": \"{}\"}}",
            "x".repeat(3000)
        );
        for (message, expected) in [
            (
                ".data: expected map, got &{hunter\\n2}",
                ".data: expected map, got (hidden)",
            ),
            (
                "a webhook dislikes hunter2 and aHVudGVyMg==",
                "a webhook dislikes (hidden) and (hidden)",
            ),
            (&long, "invalid: (hidden)"),
        ] {
            assert_eq!(redact(message, &secret), expected);
        }
    }
}
