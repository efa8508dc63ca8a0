//! Parses JSON bodies and reports their duplicate keys.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::map::Entry;
use serde_json::{Map, Value};

use crate::model::field_error::MAX_ERRORS;
use crate::model::path::Path;

/// Returns the document and a warning for each duplicate key. The last value of a key wins.
pub(crate) fn parse(text: &[u8]) -> serde_json::Result<(Value, Vec<String>)> {
    let mut duplicates = Vec::new();
    let root = Node {
        path: Path::ROOT,
        duplicates: &mut duplicates,
    };
    // Checking the encoding at once is faster than string by string. That gives the better error.
    let value = match str::from_utf8(text) {
        Ok(text) => parse_with(root, serde_json::Deserializer::from_str(text)),
        Err(_) => parse_with(root, serde_json::Deserializer::from_slice(text)),
    }?;
    duplicates.dedup();
    Ok((value, duplicates))
}

fn parse_with<'de>(
    root: Node<'_>,
    mut parser: serde_json::Deserializer<impl serde_json::de::Read<'de>>,
) -> serde_json::Result<Value> {
    let value = root.deserialize(&mut parser)?;
    parser.end().map(|()| value)
}

/// Estimates the memory that a document takes once it is parsed, in bytes.
pub(crate) fn tree_bytes(text: &[u8]) -> usize {
    /// The smallest B-tree node.
    const OBJECT: usize = 700;
    /// A value and its key, with the spare capacity of their container.
    const VALUE: usize = 150;
    let (mut bytes, mut rest) = (text.len(), text);
    while let Some(byte) = rest.split_off_first() {
        match byte {
            b'{' => bytes += OBJECT,
            b'[' | b',' => bytes += VALUE,
            b'"' => rest = after_string(rest),
            _ => {}
        }
    }
    bytes
}

fn after_string(mut text: &[u8]) -> &[u8] {
    while let Some(at) = memchr::memchr2(b'"', b'\\', text) {
        if text[at] == b'"' {
            return &text[at + 1..];
        }
        text = text.get(at + 2..).unwrap_or_default();
    }
    &[]
}

/// Converts a floating-point number as Go writes it: `1`, not `1.0`.
pub(super) fn number(float: f64) -> Value {
    float
        .to_string()
        .parse::<i64>()
        .map_or_else(|_| float.into(), Value::from)
}

struct Node<'a> {
    path: Path<'a>,
    duplicates: &'a mut Vec<String>,
}

impl<'de> DeserializeSeed<'de> for Node<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<Value, D::Error> {
        parser.deserialize_any(self)
    }
}

macro_rules! scalars {
    ($($method:ident($ty:ty)),+) => {$(
        fn $method<E>(self, value: $ty) -> Result<Value, E> {
            Ok(value.into())
        }
    )+};
}

impl<'de> Visitor<'de> for Node<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    scalars!(
        visit_bool(bool),
        visit_i64(i64),
        visit_u64(u64),
        visit_f64(f64),
        visit_str(&str)
    );

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element_seed(Node {
            path: self.path.item(items.len()),
            duplicates: self.duplicates,
        })? {
            items.push(item);
        }
        Ok(items.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut fields = Map::new();
        while let Some(key) = access.next_key::<String>()? {
            let value = access.next_value_seed(Node {
                path: self.path.field(&key),
                duplicates: self.duplicates,
            })?;
            match fields.entry(key) {
                Entry::Vacant(entry) => {
                    entry.insert(value);
                }
                Entry::Occupied(mut entry) => {
                    if self.duplicates.len() < MAX_ERRORS {
                        let path = self.path.field(entry.key()).to_string();
                        self.duplicates.push(format!("duplicate field {path:?}"));
                    }
                    entry.insert(value);
                }
            }
        }
        Ok(fields.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duplicates_are_reported_with_their_path() {
        let (value, duplicates) = parse(br#"{"a":[0,{"b":1,"b":2}]}"#).unwrap();
        assert_eq!(value["a"][1]["b"], 2);
        assert_eq!(duplicates, [r#"duplicate field "a[1].b""#]);
    }

    #[test]
    fn structure_inside_strings_takes_no_extra_memory() {
        assert_eq!(tree_bytes(br#""{\"a,{\\""#), 10);
        assert!(tree_bytes(br#"["\\",{}]"#) > 1000);
    }
}
