//! Inspects values without evaluating anything: optionals, type names and key texts.

use kube_cel::cel::Value;
use kube_cel::cel::objects::{Key, OptionalValue};

/// Returns the Go type name that upstream's messages use. It differs for a list or map that the
/// expression `made` itself.
pub(crate) fn go_type(value: &Value, made: bool) -> String {
    let name = match value {
        Value::Bool(_) => "bool",
        Value::Bytes(_) => "[]uint8",
        Value::Float(_) => "float64",
        Value::Duration(_) => "time.Duration",
        Value::Timestamp(_) => "time.Time",
        Value::Int(_) => "int64",
        Value::List(_) if made => "[]ref.Val",
        Value::List(_) => "[]interface {}",
        Value::Map(_) if made => "map[ref.Val]ref.Val",
        Value::Map(_) => "map[string]interface {}",
        Value::Null => "structpb.NullValue",
        Value::String(_) | Value::Function(..) => "string",
        Value::UInt(_) => "uint64",
        Value::Opaque(opaque) => match as_optional(value).map(OptionalValue::value) {
            Some(Some(inner)) => return go_type(inner, false),
            Some(None) => "<nil>",
            None => match opaque.runtime_type_name() {
                "type" => "string",
                "kubernetes.Quantity" => "*resource.Quantity",
                other => other,
            },
        },
    };
    name.into()
}

/// Downcasts a value to an optional.
pub(crate) fn as_optional(value: &Value) -> Option<&OptionalValue> {
    match value {
        Value::Opaque(opaque) => opaque.downcast_ref::<OptionalValue>(),
        _ => None,
    }
}

/// Formats a key for error messages.
pub(crate) fn key_text(value: &Value) -> String {
    let key: Result<Key, _> = value.clone().try_into();
    key.map_or_else(|_| go_type(value, false), |key| key.to_string())
}
