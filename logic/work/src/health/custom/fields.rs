//! Reads and quotes the plain fields of a status, such as `phase`.

use std::borrow::Cow;

use serde_json::Value;

use crate::health::object::Object;
use crate::health::state::Health;

/// The fields that explain a state next to them.
const EXPLANATIONS: [&str; 5] = [
    "/message",
    "/failureMessage",
    "/phaseReason",
    "/reason",
    "/description",
];

/// Returns a string, number or boolean as text. Anything else is empty.
pub(super) fn scalar(value: &Value) -> Cow<'_, str> {
    match value {
        Value::String(text) => text.into(),
        Value::Number(_) | Value::Bool(_) => value.to_string().into(),
        _ => "".into(),
    }
}

/// Quotes a field of `parent` as the cause of a wait.
pub(super) fn progressing(parent: Object<'_>, name: &str) -> Health {
    let field = &parent.0[name];
    let value = scalar(field);
    let shown = match (field, &*value) {
        (Value::Array(_) | Value::Object(_), _) => "set",
        (_, "") => "not set",
        (_, value) => value,
    };
    let mut explanations = EXPLANATIONS.into_iter().map(|it| parent.text(it));
    let explanation = explanations.find(|it| !it.is_empty() && *it != value);
    Health::progressing(
        &format!("{name} is {shown}"),
        explanation.unwrap_or_default(),
    )
}
