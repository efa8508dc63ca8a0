//! Gives JSON the form that it has after Go has decoded and encoded it.

use base64::alphabet;
use base64::engine::general_purpose::{GeneralPurpose, PAD};
use base64::{DecodeError, Engine};
use jiff::Timestamp;
use muster_apimachinery::quantity::{InvalidQuantity, Quantity};
use serde_json::{Map, Value, json};

use super::table::{Field, Shape, Struct, Type};
use crate::model::field_error::MAX_ERRORS;
use crate::model::object;
use crate::model::path::Path;
use crate::model::validation::go_kind;

const LENIENT_BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::STANDARD,
    PAD.with_decode_allow_trailing_bits(true),
);

/// Go cannot parse an earlier time, so one such object would break every list for its clients.
const YEAR_ZERO: Timestamp = Timestamp::constant(-62_167_219_200, 0);

/// A value does not fit its Go type. The messages follow Go's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TypeError {
    #[error("json: cannot unmarshal {found} into Go struct field {owner}{path} of type {wanted}")]
    Mismatch {
        found: String,
        owner: &'static str,
        path: String,
        wanted: String,
    },
    #[error("illegal base64 data at input byte {0}")]
    Base64(usize),
    #[error("parsing time {0:?}: expected RFC 3339, such as {1}")]
    Time(String, String),
    #[error(transparent)]
    Quantity(#[from] InvalidQuantity),
}

impl TypeError {
    fn mismatch(value: &Value, wanted: String) -> Self {
        let found = match value {
            Value::Number(number) if wanted.starts_with("int") => format!("number {number}"),
            other => go_kind(other).to_owned(),
        };
        Self::Mismatch {
            found,
            owner: "",
            path: String::new(),
            wanted,
        }
    }

    fn inside(mut self, ty: &Struct, field: &Field) -> Self {
        if let Self::Mismatch {
            owner,
            path,
            wanted,
            ..
        } = &mut self
        {
            if path.is_empty() {
                *owner = ty.name;
                if let Some(name) = field.markers.get("go") {
                    name.clone_into(wanted);
                }
            }
            *path = format!(".{}{path}", field.name);
        }
        self
    }
}

/// Checks types, drops empty and unknown fields, adds zero values, and canonicalizes quantities and
/// times. Returns the paths of the first unknown fields.
pub(crate) fn normalize(
    ty: &'static Struct,
    value: &mut Value,
    path: Path<'_>,
) -> Result<Vec<String>, TypeError> {
    let mut normalizer = Normalizer::default();
    normalizer.value(Type::Struct(ty), value, path)?;
    Ok(normalizer.unknown)
}

/// Adds the missing fields of one struct that Go writes even when they are empty.
pub(crate) fn add_zeros(ty: &'static Struct, value: &mut Value) {
    for field in ty.properties() {
        if field.always && value.get(field.name).is_none() {
            value[field.name] = if field.shape == Shape::Value {
                zero(field.ty)
            } else {
                Value::Null
            };
        }
    }
}

/// Formats a [`Type::Time`] or [`Type::MicroTime`].
pub(crate) fn time_text(ty: Type, time: Timestamp) -> String {
    match ty {
        Type::MicroTime => format!("{time:.6}"),
        _ => object::time_text(time),
    }
}

fn zero(ty: Type) -> Value {
    match ty {
        Type::Bool => json!(false),
        Type::Int32 | Type::Int64 | Type::Float | Type::IntOrString => json!(0),
        Type::String | Type::Bytes => json!(""),
        Type::Quantity => json!("0"),
        Type::Struct(ty) => {
            let mut value = json!({});
            add_zeros(ty, &mut value);
            value
        }
        _ => Value::Null,
    }
}

fn go_name(ty: Type) -> String {
    match ty {
        Type::Bool => "bool",
        Type::Int32 | Type::IntOrString => "int32",
        Type::Int64 => "int64",
        Type::Float => "float64",
        Type::Bytes => "[]uint8",
        Type::Strings => "[]string",
        Type::SchemaOrBool | Type::SchemaOrSchemas | Type::SchemaOrStrings => "v1.JSONSchemaProps",
        Type::Struct(ty) => ty.path.rfind(".v").map_or(ty.name, |at| &ty.path[at + 1..]),
        _ => "string",
    }
    .to_owned()
}

#[derive(Default)]
struct Normalizer {
    unknown: Vec<String>,
}

impl Normalizer {
    fn fields(
        &mut self,
        ty: &'static Struct,
        fields: &mut Map<String, Value>,
        path: Path<'_>,
    ) -> Result<(), TypeError> {
        let mut error = None;
        fields.retain(|name, value| match ty.property(name) {
            Some(field) => self
                .field(field, value, path.field(name))
                .unwrap_or_else(|e| {
                    error.get_or_insert(e.inside(ty, field));
                    true
                }),
            None if matches!(name.as_str(), "apiVersion" | "kind") && ty.kind().is_some() => true,
            None => {
                if self.unknown.len() < MAX_ERRORS {
                    self.unknown.push(path.field(name).to_string());
                }
                false
            }
        });
        error.map_or(Ok(()), Err)
    }

    /// Returns whether to keep the field.
    fn field(
        &mut self,
        field: &Field,
        value: &mut Value,
        path: Path<'_>,
    ) -> Result<bool, TypeError> {
        match (field.shape, value) {
            (_, Value::Null) => Ok(false),
            (Shape::List, Value::Array(items)) => {
                for (at, item) in items.iter_mut().enumerate() {
                    self.value(field.ty, item, path.item(at))?;
                }
                // An empty list of managers is a request to reset them.
                Ok(!items.is_empty() || field.name == "managedFields")
            }
            (Shape::Map, Value::Object(map)) => {
                for (key, item) in map.iter_mut() {
                    self.value(field.ty, item, path.field(key))?;
                }
                Ok(!map.is_empty())
            }
            (Shape::List, other) => Err(TypeError::mismatch(
                other,
                format!("[]{}", go_name(field.ty)),
            )),
            (Shape::Map, other) => Err(TypeError::mismatch(
                other,
                format!("map[string]{}", go_name(field.ty)),
            )),
            (shape, value) => {
                self.value(field.ty, value, path)?;
                Ok(shape == Shape::Pointer || field.always || !object::is_zero(value))
            }
        }
    }

    fn value(&mut self, ty: Type, value: &mut Value, path: Path<'_>) -> Result<(), TypeError> {
        match (ty, &mut *value) {
            (_, Value::Null) => *value = zero(ty),
            (Type::Raw(_), _)
            | (Type::Bool | Type::SchemaOrBool, Value::Bool(_))
            | (Type::String | Type::IntOrString, Value::String(_))
            | (Type::Float, Value::Number(_)) => {}
            (Type::Int64, Value::Number(number)) if number.is_i64() => {}
            (Type::Int32 | Type::IntOrString, Value::Number(number))
                if number.as_i64().is_some_and(|n| i32::try_from(n).is_ok()) => {}
            (Type::Strings | Type::SchemaOrStrings, Value::Array(items))
                if items.iter().all(Value::is_string) => {}
            (Type::SchemaOrSchemas, Value::Array(items)) if items.iter().all(Value::is_object) => {
                for item in items {
                    self.value(ty, item, path)?;
                }
            }
            (Type::Bytes, Value::String(text)) => *text = base64(text)?,
            (Type::Time | Type::MicroTime, Value::String(text)) => *text = time(ty, text)?,
            (Type::Quantity, Value::String(text)) => {
                *text = Quantity::parse(text.trim())?.to_string();
            }
            (Type::Quantity, other) => {
                *other = Quantity::parse(&other.to_string())?.to_string().into();
            }
            (
                Type::SchemaOrBool | Type::SchemaOrSchemas | Type::SchemaOrStrings,
                Value::Object(fields),
            ) => {
                // Go decodes these unions leniently, so their unknown fields are not reported.
                Self::default().fields(Struct::json_schema(), fields, path)?;
            }
            (Type::Struct(ty), Value::Object(fields)) => {
                self.fields(ty, fields, path)?;
                add_zeros(ty, value);
            }
            (_, other) => return Err(TypeError::mismatch(other, go_name(ty))),
        }
        Ok(())
    }
}

fn base64(text: &str) -> Result<String, TypeError> {
    // Go skips line breaks, which `base64` writes by default.
    let joined = text.replace('\n', "");
    match LENIENT_BASE64.decode(joined.replace('\r', "")) {
        Ok(bytes) => Ok(LENIENT_BASE64.encode(bytes)),
        Err(DecodeError::InvalidByte(at, _)) => Err(TypeError::Base64(at)),
        Err(_) => Err(TypeError::Base64(text.len() / 4 * 4)),
    }
}

fn time(ty: Type, text: &str) -> Result<String, TypeError> {
    let fraction = text.split_once('.').unwrap_or_default().1;
    let precise = fraction.bytes().take_while(u8::is_ascii_digit).count() == 6;
    match text.parse() {
        Ok(time) if time >= YEAR_ZERO && (precise || matches!(ty, Type::Time)) => {
            Ok(time_text(ty, time))
        }
        _ => Err(TypeError::Time(
            text.to_owned(),
            time_text(ty, Timestamp::UNIX_EPOCH),
        )),
    }
}
