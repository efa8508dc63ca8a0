//! Checks that values have the JSON types their schema declares.

use serde_json::Value;

use super::Path;
use super::path::child_path;
use super::structural::{Additional, Schema, Type};
use crate::model::field_error::FieldError;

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

/// The first value of a wrong type, in the words of Go's decoder. Built-in types refuse such
/// values while decoding, before any validation.
pub(crate) fn type_problem(schema: &Schema, value: &Value, path: &str) -> Option<String> {
    find_wrong_type(schema, value, path, "")
}

fn find_wrong_type(schema: &Schema, value: &Value, path: &str, owner: &str) -> Option<String> {
    if value.is_null() {
        return None;
    }
    if !type_fits(schema.kind, value) {
        let wanted = match (schema.kind, schema.format.as_deref()) {
            (Type::Integer, Some(format)) => format,
            (Type::Boolean, _) => "bool",
            (Type::Object, _) => schema.name.as_deref().unwrap_or("map[string]string"),
            (Type::Array, _) => "[]",
            (kind, _) => type_name(kind),
        };
        return Some(format!(
            "json: cannot unmarshal {} into Go struct field {owner}.{path} of type {wanted}",
            crate::model::validation::go_kind(value)
        ));
    }
    let owner = schema.name.as_deref().unwrap_or(owner);
    match value {
        Value::Object(fields) => fields.iter().find_map(|(name, value)| {
            match (schema.property(name), &schema.additional) {
                (Some(property), _) => {
                    find_wrong_type(property, value, &child_path(path, name), owner)
                }
                // Go's decoder names the map, not its key.
                (None, Additional::Schema(additional)) => {
                    find_wrong_type(additional, value, path, owner)
                }
                _ => None,
            }
        }),
        Value::Array(items) => {
            let schema = schema.items.as_ref()?;
            items
                .iter()
                .find_map(|item| find_wrong_type(schema, item, path, owner))
        }
        _ => None,
    }
}
