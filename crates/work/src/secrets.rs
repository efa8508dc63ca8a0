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
