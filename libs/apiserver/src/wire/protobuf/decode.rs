//! Protobuf to JSON. The output is text rather than a tree, so that its size is easy to bound.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use prost::encoding::decode_varint;
use serde::Serialize;
use serde_json::value::RawValue;

use super::format::{DecodeError, Message, PREFIX, Raw, TYPICAL_BYTES};
use crate::model::go_types::{Shape, Struct, Type, time_text};
use crate::model::object::{MAX_BYTES, MAX_DEPTH};

type Result<T = ()> = std::result::Result<T, DecodeError>;

/// Decodes an object. `expected` is its type, unless the body names one.
pub(crate) fn to_json(body: &[u8], expected: Option<&'static Struct>) -> Result<Vec<u8>> {
    let envelope = Message::parse(body.strip_prefix(PREFIX).ok_or(DecodeError::Prefix)?)?;
    let names = Message::parse(envelope.bytes(1)?)?;
    let [api_version, kind] = [names.bytes(1)?, names.bytes(2)?].map(String::from_utf8_lossy);
    let ty = Struct::of_kind(&api_version, &kind).or(expected.filter(|_| kind.is_empty()));
    let ty = ty.ok_or_else(|| DecodeError::Kind(kind.to_string(), api_version.to_string()))?;
    let mut json = JsonText {
        out: b"{".to_vec(),
        depth: 0,
    };
    json.out.reserve(TYPICAL_BYTES);
    for (name, value) in [("apiVersion", api_version), ("kind", kind)] {
        json.name(name)?;
        json.scalar(&value)?;
    }
    json.fields(ty, &Message::parse(envelope.bytes(2)?)?)?;
    json.out.push(b'}');
    Ok(json.out)
}

struct JsonText {
    out: Vec<u8>,
    depth: usize,
}

impl JsonText {
    /// Starts a key or a value.
    fn separate(&mut self) -> Result {
        if self.out.len() > MAX_BYTES || self.depth > MAX_DEPTH {
            return Err(DecodeError::TooLarge);
        }
        if !matches!(self.out.last(), Some(b'{' | b'[' | b':')) {
            self.out.push(b',');
        }
        Ok(())
    }

    fn scalar(&mut self, value: &(impl Serialize + ?Sized)) -> Result {
        self.separate()?;
        Ok(serde_json::to_writer(&mut self.out, value)?)
    }

    fn text(&mut self, bytes: &[u8]) -> Result {
        // The lossy conversion is much slower, even for valid text.
        match str::from_utf8(bytes) {
            Ok(text) => self.scalar(text),
            Err(_) => self.scalar(&String::from_utf8_lossy(bytes)),
        }
    }

    /// Writes the name of a field, which needs no escapes.
    fn name(&mut self, name: &'static str) -> Result {
        self.separate()?;
        for part in ["\"", name, "\":"] {
            self.out.extend_from_slice(part.as_bytes());
        }
        Ok(())
    }

    fn key(&mut self, key: &[u8]) -> Result {
        self.text(key)?;
        self.out.push(b':');
        Ok(())
    }

    fn nested(
        &mut self,
        [open, close]: [u8; 2],
        write: impl FnOnce(&mut Self) -> Result,
    ) -> Result {
        self.separate()?;
        self.out.push(open);
        self.depth += 1;
        write(self)?;
        self.depth -= 1;
        self.out.push(close);
        Ok(())
    }

    fn fields(&mut self, ty: &Struct, message: &Message<'_>) -> Result {
        for field in ty.fields() {
            let Some(last) = message.get(field.number) else {
                continue;
            };
            if field.shape == Shape::Value && matches!(last, Raw::Number(0) | Raw::Bytes([])) {
                continue;
            }
            if let Some(embedded) = field.embedded() {
                self.fields(embedded, &Message::parse(last.bytes()?)?)?;
                continue;
            }
            self.name(field.name)?;
            match field.shape {
                Shape::Value | Shape::Pointer => self.value(field.ty, last)?,
                Shape::List => self.list(field.ty, message, field.number)?,
                Shape::Map => self.nested(*b"{}", |json| {
                    message.all(field.number).try_for_each(|entry| {
                        let entry = Message::parse(entry.bytes()?)?;
                        json.key(entry.bytes(1)?)?;
                        json.value(field.ty, Raw::Bytes(entry.bytes(2)?))
                    })
                })?,
            }
        }
        Ok(())
    }

    fn list(&mut self, ty: Type, message: &Message<'_>, number: u32) -> Result {
        self.nested(*b"[]", |json| {
            message.all(number).try_for_each(|raw| match (ty, raw) {
                (Type::Bool | Type::Int32 | Type::Int64, Raw::Bytes(mut packed)) => {
                    while !packed.is_empty() {
                        json.value(ty, Raw::Number(decode_varint(&mut packed)?))?;
                    }
                    Ok(())
                }
                _ => json.value(ty, raw),
            })
        })
    }

    fn value(&mut self, ty: Type, raw: Raw<'_>) -> Result {
        match ty {
            Type::Bool => self.scalar(&(raw.integer()? != 0)),
            Type::Int32 | Type::Int64 => self.scalar(&raw.integer()?),
            Type::Float => {
                let bytes = raw.bytes()?.try_into().map_err(|_| DecodeError::WireType)?;
                self.scalar(&crate::wire::json::number(f64::from_le_bytes(bytes)))
            }
            Type::String => self.text(raw.bytes()?),
            Type::Bytes => self.scalar(&STANDARD.encode(raw.bytes()?)),
            _ => self.message(ty, &Message::parse(raw.bytes()?)?),
        }
    }

    fn message(&mut self, ty: Type, message: &Message<'_>) -> Result {
        let schema = || Type::Struct(Struct::json_schema());
        match (ty, message.get(1), message.get(2)) {
            (Type::Struct(ty), ..) => self.nested(*b"{}", |json| json.fields(ty, message)),
            (Type::Time | Type::MicroTime, Some(seconds), _) => {
                let nanos = SignedDuration::from_nanos(message.integer(2)?);
                let time = Timestamp::from_second(seconds.integer()?)?.checked_add(nanos)?;
                self.scalar(&time_text(ty, time))
            }
            (Type::Quantity, Some(text), _) => self.text(text.bytes()?),
            (Type::IntOrString, Some(Raw::Number(1)), _) => self.text(message.bytes(3)?),
            (Type::IntOrString, ..) => self.scalar(&message.integer(2)?),
            (Type::Raw(_), Some(Raw::Bytes(json @ [_, ..])), _) => {
                self.scalar(serde_json::from_slice::<&RawValue>(json)?)
            }
            (Type::Strings, ..) => self.list(Type::String, message, 1),
            (Type::SchemaOrBool, _, Some(raw))
            | (Type::SchemaOrSchemas | Type::SchemaOrStrings, Some(raw), _) => {
                self.value(schema(), raw)
            }
            (Type::SchemaOrBool, ..) => self.scalar(&(message.integer(1)? != 0)),
            (Type::SchemaOrSchemas, ..) => self.list(schema(), message, 2),
            (Type::SchemaOrStrings, ..) => self.list(Type::String, message, 2),
            _ => self.scalar(&()),
        }
    }
}
