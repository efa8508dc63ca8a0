//! Checks that values have the JSON types their schema declares.

use serde_json::Value;

use super::structural::{Schema, Type};
use crate::model::field_error::FieldError;
use crate::model::path::Path;

pub(super) fn type_fits(kind: Type, value: &Value) -> bool {
    match kind {
        Type::Any => true,
        Type::Object => value.is_object(),
        Type::Array => value.is_array(),
        Type::String => value.is_string(),
        Type::Integer => is_integer(value),
        Type::Number => value.is_number(),
        Type::Boolean => value.is_boolean(),
        Type::IntOrString => value.is_string() || is_integer(value),
    }
}

fn is_integer(value: &Value) -> bool {
    value.is_i64() || value.is_u64() || value.as_f64().is_some_and(|f| f.fract() == 0.0)
}

fn type_name(kind: Type) -> &'static str {
    match kind {
        Type::Any => "any",
        Type::Object => "object",
        Type::Array => "array",
        Type::String => "string",
        Type::Integer => "integer",
        Type::Number => "number",
        Type::Boolean => "boolean",
        Type::IntOrString => "integer,string",
    }
}

fn value_type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) if is_integer(value) => "integer",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

pub(super) fn wrong_type(schema: &Schema, value: &Value, path: Path<'_>) -> FieldError {
    let (found, wanted) = (value_type_name(value), type_name(schema.kind));
    let name = if path.is_root() {
        String::new()
    } else {
        format!("{path} in body ")
    };
    FieldError::type_invalid(
        path,
        found,
        &format!("{name}must be of type {wanted}: {found:?}"),
    )
}
