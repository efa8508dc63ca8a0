//! JSON to protobuf.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use serde_json::Value;

use super::format::{PREFIX, TYPICAL_BYTES, Writer};
use crate::model::go_types::{Shape, Struct, Type};
use crate::model::object::Json;

/// Encodes an object, unless its kind has no protobuf form.
pub(crate) fn object(object: &Value) -> Option<Vec<u8>> {
    let ty = Struct::of_kind(object["apiVersion"].text(), object["kind"].text())?;
    let mut out = envelope(object);
    out.0.reserve(TYPICAL_BYTES);
    out.message(2, |out| fields(out, ty, object));
    // The content encoding and the content type.
    out.bytes(3, "");
    out.bytes(4, "");
    Some(out.0)
}

/// Encodes a list up to its items, which take `item_bytes` together.
pub(crate) fn list_head(list: &Value, item_bytes: usize) -> Vec<u8> {
    let mut metadata = Writer::default();
    metadata.message(1, |out| fields(out, Struct::list_meta(), &list["metadata"]));
    let mut out = envelope(list);
    out.header(2, metadata.0.len() + item_bytes);
    [out.0, metadata.0].concat()
}

pub(crate) fn list_item(object: &Value) -> Vec<u8> {
    let mut out = Writer::default();
    if let Some(ty) = Struct::of_kind(object["apiVersion"].text(), object["kind"].text()) {
        out.message(2, |out| fields(out, ty, object));
    }
    out.0
}

/// Wraps an encoded object in a `WatchEvent` with a length prefix.
pub(crate) fn watch_frame(kind: &str, object: &[u8]) -> Vec<u8> {
    let mut out = Writer::default();
    out.bytes(1, kind);
    out.message(2, |out| out.bytes(1, object));
    let length = u32::try_from(out.0.len()).unwrap_or(u32::MAX);
    [&length.to_be_bytes(), &out.0[..]].concat()
}

fn envelope(object: &Value) -> Writer {
    let mut out = Writer(PREFIX.to_vec());
    out.message(1, |out| {
        out.bytes(1, object["apiVersion"].text());
        out.bytes(2, object["kind"].text());
    });
    out
}

fn fields(out: &mut Writer, ty: &Struct, object: &Value) {
    // Most fields are absent. A test for equality finds that by the length, unlike the map's search.
    let present: Vec<_> = object.entries().collect();
    for field in ty.fields() {
        let (number, ty) = (field.number, field.ty);
        let json = if field.embedded().is_some() {
            object
        } else {
            let found = present.iter().find(|(name, _)| *name == field.name);
            found.map_or(&Value::Null, |(_, json)| json)
        };
        match (field.shape, ty, json) {
            (Shape::Pointer, _, Value::Null) | (_, Type::Bytes, Value::Null) => {}
            (Shape::List, ..) => repeated(out, number, ty, json),
            (Shape::Map, ..) => {
                for (key, item) in json.entries() {
                    out.message(number, |out| {
                        out.bytes(1, key);
                        value(out, 2, ty, item);
                    });
                }
            }
            _ => value(out, number, ty, json),
        }
    }
}

fn repeated(out: &mut Writer, number: u32, ty: Type, list: &Value) {
    for item in list.items() {
        value(out, number, ty, item);
    }
}

fn value(out: &mut Writer, number: u32, ty: Type, json: &Value) {
    match ty {
        Type::Bool => out.integer(number, (json == true).into()),
        Type::Int32 | Type::Int64 => out.integer(number, json.integer()),
        Type::Float => {
            prost::encoding::double::encode(number, &json.as_f64().unwrap_or_default(), &mut out.0);
        }
        Type::String => out.bytes(number, json.text()),
        Type::Bytes => out.bytes(number, STANDARD.decode(json.text()).unwrap_or_default()),
        _ => out.message(number, |out| message(out, ty, json)),
    }
}

fn message(out: &mut Writer, ty: Type, json: &Value) {
    let schema = || Type::Struct(Struct::json_schema());
    match ty {
        Type::Struct(ty) => fields(out, ty, json),
        Type::Time | Type::MicroTime => {
            if let Some(Ok(time)) = json.as_str().map(str::parse::<Timestamp>) {
                out.integer(1, time.as_second());
                out.integer(2, time.subsec_nanosecond().into());
            }
        }
        Type::Quantity => out.bytes(1, json.as_str().unwrap_or("0")),
        Type::IntOrString => {
            out.integer(1, json.is_string().into());
            out.integer(2, json.integer());
            out.bytes(3, json.text());
        }
        Type::Raw(_) if !json.is_null() => out.message(1, |out| {
            serde_json::to_writer(&mut out.0, json).expect("a JSON tree serialises");
        }),
        Type::Strings => repeated(out, 1, Type::String, json),
        Type::SchemaOrBool => {
            out.integer(1, (json != false).into());
            if json.is_object() {
                value(out, 2, schema(), json);
            }
        }
        Type::SchemaOrSchemas | Type::SchemaOrStrings if json.is_object() => {
            value(out, 1, schema(), json);
        }
        Type::SchemaOrSchemas => repeated(out, 2, schema(), json),
        Type::SchemaOrStrings => repeated(out, 2, Type::String, json),
        _ => {}
    }
}
