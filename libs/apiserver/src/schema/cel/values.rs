//! Converts JSON into CEL values.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use muster_cel::Value;
use serde_json::Value as Json;

use super::identifiers::escape;
use crate::schema::structural::{Additional, Schema, Type};

/// The value of a document of that schema; without one, as it is.
pub(super) fn value_of(schema: Option<&Schema>, json: &Json) -> Value {
    let Some(schema) = schema else {
        return muster_cel::from_json(json);
    };
    match json {
        Json::Number(number) if schema.kind == Type::Number => {
            number.as_f64().map_or(Value::Null, Value::Float)
        }
        Json::String(text) if schema.kind == Type::String => text_of(schema, text),
        Json::Array(items) => {
            let of = schema.items.as_deref();
            muster_cel::list(items.iter().map(|item| value_of(of, item)).collect())
        }
        Json::Object(fields) => {
            let fields = fields
                .iter()
                .map(|(name, json)| field_of(schema, name, json));
            let fields = fields.map(|(name, value)| (name.into_owned(), value));
            muster_cel::object(fields)
        }
        other => muster_cel::from_json(other),
    }
}

/// A field with the name that rules know it by: keys of maps are not escaped.
fn field_of<'a>(schema: &Schema, name: &'a str, json: &Json) -> (Cow<'a, str>, Value) {
    match (schema.property(name), &schema.additional) {
        (Some(property), _) => (escape(name).into(), value_of(Some(property), json)),
        (None, Additional::Schema(values)) => (name.into(), value_of(Some(values), json)),
        (None, _) => (escape(name).into(), value_of(None, json)),
    }
}

/// Converts a string according to its format.
fn text_of(schema: &Schema, text: &str) -> Value {
    let converted = match schema.format.as_deref() {
        Some("date-time") => muster_cel::as_timestamp(text),
        Some("date") => muster_cel::as_timestamp(&format!("{text}T00:00:00Z")),
        Some("duration") => muster_cel::as_duration(text),
        Some("byte") => STANDARD.decode(text).ok().map(muster_cel::bytes),
        _ => None,
    };
    // One that does not fit its format is refused by the schema.
    converted.unwrap_or_else(|| muster_cel::text(text))
}
