//! Fills in the defaults that a schema declares.

use serde_json::Value;

use super::structural::{Additional, Schema};
use crate::model::api_error::{ApiError, ApiResult};
use crate::model::budget::Reserve;

/// How to handle a null in a non-nullable field without a default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Nulls {
    /// They count as absent.
    Drop,
    /// They are kept for validation to reject, as in an apply.
    Keep,
}

/// Maximum number of values that defaults add to one object. Each of a million empty items of a
/// list can have a default of any size.
const MAX_ADDED: usize = 1_000_000;
/// Characters of a text that count as one value.
const TEXT_UNIT: usize = 32;

/// Sets absent fields to their defaults, at any depth, inside defaults too.
///
/// # Errors
///
/// Fails if defaults add too much. The object must then be discarded.
pub(crate) fn apply_defaults(
    schema: &Schema,
    value: &mut Value,
    nulls: Nulls,
    reserve: Reserve<'_>,
) -> ApiResult<()> {
    let mut added = 0;
    fill(schema, value, nulls, &mut |name, default| {
        added += weight(default);
        if added > MAX_ADDED {
            return Err(ApiError::too_large_because(&format!(
                "defaults would add more than {MAX_ADDED} values"
            )));
        }
        reserve(&format!(",{name:?}:{default}"))?;
        Ok(default.clone())
    })
}

fn weight(value: &Value) -> usize {
    1 + match value {
        Value::Array(items) => items.iter().map(weight).sum(),
        Value::Object(fields) => fields.values().map(weight).sum(),
        Value::String(text) => text.len() / TEXT_UNIT,
        _ => 0,
    }
}

fn fill(
    schema: &Schema,
    value: &mut Value,
    nulls: Nulls,
    copy: &mut impl FnMut(&str, &Value) -> ApiResult<Value>,
) -> ApiResult<()> {
    match value {
        Value::Object(fields) => {
            for (name, property) in &schema.properties {
                // A null where null is not allowed counts as absent.
                let absent = fields
                    .get(name)
                    .is_none_or(|v| v.is_null() && !property.nullable);
                if absent {
                    match &property.default {
                        Some(default) => {
                            fields.insert(name.clone(), copy(name, default)?);
                        }
                        None if nulls == Nulls::Keep => {}
                        None => {
                            fields.remove(name);
                        }
                    }
                }
                if let Some(field) = fields.get_mut(name) {
                    fill(property, field, nulls, copy)?;
                }
            }
            if let Additional::Schema(additional) = &schema.additional {
                fields.retain(|name, value| {
                    schema.property(name).is_some()
                        || !value.is_null()
                        || nulls == Nulls::Keep
                        || additional.nullable
                        || additional.default.is_some()
                });
                for (name, field) in fields.iter_mut() {
                    if schema.property(name).is_none() {
                        if field.is_null()
                            && !additional.nullable
                            && let Some(default) = &additional.default
                        {
                            *field = copy(name, default)?;
                        }
                        fill(additional, field, nulls, copy)?;
                    }
                }
            }
        }
        Value::Array(items) => {
            if let Some(schema) = &schema.items {
                for item in items {
                    fill(schema, item, nulls, copy)?;
                }
            }
        }
        _ => {}
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::compile;
    use super::*;
    use serde_json::json;

    #[test]
    fn defaults_fill_gaps_at_any_depth() {
        let schema = compile(&json!({"properties": {
            "a": {"type": "string", "default": "x"},
            "b": {"type": "object", "default": {}, "properties": {"c": {"type": "integer", "default": 3}}},
            "n": {"type": "string", "nullable": true, "default": "y"},
            "list": {"items": {"properties": {"d": {"default": true}}}},
            "map": {"additionalProperties": {"properties": {"e": {"default": 1}}}},
            "absent": {"properties": {"f": {"default": 1}}},
        }}))
        .unwrap();
        let mut value = json!({"a": null, "n": null, "list": [{}, {"d": false}], "map": {"k": {}, "gone": null}, "absent": null});
        apply_defaults(&schema, &mut value, Nulls::Drop, &|_| Ok(())).unwrap();
        assert_eq!(
            value,
            json!({
                "a": "x", "b": {"c": 3}, "n": null, "list": [{"d": true}, {"d": false}],
                "map": {"k": {"e": 1}},
            })
        );
    }

    /// Defaults multiply with the number of items.
    #[test]
    fn what_defaults_add_is_bounded() {
        let long = "x".repeat(TEXT_UNIT * 1000);
        let schema =
            json!({"properties": {"l": {"items": {"properties": {"d": {"default": long}}}}}});
        let schema = compile(&schema).unwrap();
        let fill = |count: usize| {
            let mut value = json!({"l": vec![json!({}); count]});
            apply_defaults(&schema, &mut value, Nulls::Drop, &|_| Ok(()))
        };
        fill(900).unwrap();
        assert_eq!(fill(1100).unwrap_err().code, 413);
        let refuse = |_: &str| Err(ApiError::too_many_requests("full"));
        let result = apply_defaults(&schema, &mut json!({"l": [{}]}), Nulls::Drop, &refuse);
        assert_eq!(result.unwrap_err().code, 429);
    }
}
