//! The JSON text of an object, with the positions of its fields.
//!
//! Finding the end of a value costs nearly as much as decoding it. The watch has to do that once
//! anyway, so it notes the positions, and nobody has to search the text again.

use std::borrow::Cow;
use std::fmt;

use serde::de::{DeserializeSeed, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

/// Room for the fields of a typical object, or of its metadata.
const TYPICAL_FIELDS: usize = 12;

/// A field of a JSON object.
#[derive(Debug, Clone)]
pub struct Field<'a> {
    /// Its name, without quotes and escapes.
    pub name: Cow<'a, str>,
    /// Its value as JSON text.
    pub value: &'a str,
}

/// Where `"name":value` is in the text.
#[derive(Clone, Copy)]
struct Span {
    start: usize,
    colon: usize,
    end: usize,
}

/// The text of an object. It equals the input except for spaces around the indexed fields.
#[derive(Clone)]
pub(crate) struct ObjectText {
    json: String,
    fields: Vec<Span>,
    metadata: Vec<Span>,
}

impl ObjectText {
    pub(crate) fn json(&self) -> &str {
        &self.json
    }

    pub(crate) fn fields(&self) -> impl Iterator<Item = Field<'_>> {
        self.fields.iter().map(|span| self.field(*span))
    }

    pub(crate) fn metadata(&self) -> impl Iterator<Item = Field<'_>> {
        self.metadata.iter().map(|span| self.field(*span))
    }

    fn field(&self, Span { start, colon, end }: Span) -> Field<'_> {
        Field {
            name: unquote(&self.json[start..colon]),
            value: &self.json[colon + 1..end],
        }
    }
}

/// Decodes a JSON string.
fn unquote(json: &str) -> Cow<'_, str> {
    let text = &json[1..json.len() - 1];
    if !text.bytes().any(|byte| byte == b'\\') {
        return text.into();
    }
    serde_json::from_str(json).map_or(text.into(), Cow::Owned)
}

/// The names and values of an object's fields, borrowed from the input.
struct Parsed<'a>(Vec<(&'a str, Content<'a>)>);

enum Content<'a> {
    Raw(&'a str),
    Metadata(Parsed<'a>),
}

impl Parsed<'_> {
    /// Returns an upper bound on the length of the text, in bytes.
    fn len(&self) -> usize {
        let lengths = self.0.iter().map(|(name, content)| match content {
            Content::Raw(value) => name.len() + value.len(),
            Content::Metadata(fields) => name.len() + fields.len(),
        });
        lengths.sum::<usize>() + 2 * self.0.len() + 2
    }

    /// Appends the object to `text`, and returns the positions of its fields.
    fn write(&self, text: &mut ObjectText) -> Vec<Span> {
        let mut spans = Vec::with_capacity(self.0.len());
        text.json.push('{');
        for (name, content) in &self.0 {
            if !spans.is_empty() {
                text.json.push(',');
            }
            let start = text.json.len();
            text.json.push_str(name);
            text.json.push(':');
            match content {
                Content::Raw(value) => text.json.push_str(value),
                Content::Metadata(fields) => text.metadata = fields.write(text),
            }
            spans.push(Span {
                start,
                colon: start + name.len(),
                end: text.json.len(),
            });
        }
        text.json.push('}');
        spans
    }
}

/// Parses the object or its metadata.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Level {
    Object,
    Metadata,
}

impl<'de> DeserializeSeed<'de> for Level {
    type Value = Parsed<'de>;

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<Parsed<'de>, D::Error> {
        from.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Level {
    type Value = Parsed<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Parsed<'de>, A::Error> {
        let mut fields = Vec::with_capacity(TYPICAL_FIELDS);
        while let Some(name) = map.next_key::<&RawValue>()? {
            let content = if self == Self::Object && unquote(name.get()) == "metadata" {
                Content::Metadata(map.next_value_seed(Self::Metadata)?)
            } else {
                Content::Raw(map.next_value::<&RawValue>()?.get())
            };
            fields.push((name.get(), content));
        }
        Ok(Parsed(fields))
    }
}

impl<'de> Deserialize<'de> for ObjectText {
    /// Works only with `serde_json`'s deserializers for strings and slices.
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let parsed = from.deserialize_map(Level::Object)?;
        let mut text = Self {
            json: String::with_capacity(parsed.len()),
            fields: Vec::new(),
            metadata: Vec::new(),
        };
        text.fields = parsed.write(&mut text);
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn listed<'a>(fields: impl Iterator<Item = Field<'a>>) -> Vec<String> {
        let lines = fields.map(|Field { name, value }| format!("{name}={value}"));
        lines.collect()
    }

    #[test]
    fn fields_are_found_whatever_their_spelling() {
        let json =
            r#" { "a\"b" : [1, 2], "m\u0065tadata" : { "ü" : {"metadata": 1} } , "": null } "#;
        let text: ObjectText = serde_json::from_str(json).unwrap();
        assert_eq!(
            listed(text.fields()),
            [
                r#"a"b=[1, 2]"#,
                r#"metadata={"ü":{"metadata": 1}}"#,
                "=null"
            ]
        );
        assert_eq!(listed(text.metadata()), [r#"ü={"metadata": 1}"#]);
        let decode = |json| serde_json::from_str::<Value>(json).unwrap();
        assert_eq!(decode(text.json()), decode(json));
    }

    #[test]
    fn compact_text_is_kept_as_it_is() {
        for json in [
            "{}",
            r#"{"metadata":{}}"#,
            r#"{"b":1,"metadata":{"z":"","a":2},"a":{}}"#,
        ] {
            let text: ObjectText = serde_json::from_str(json).unwrap();
            assert_eq!(text.json(), json);
        }
    }

    #[test]
    fn other_values_than_objects_are_rejected() {
        for json in ["[]", "null", r#"{"metadata":7}"#, r#"{"a":"#] {
            assert!(serde_json::from_str::<ObjectText>(json).is_err(), "{json}");
        }
    }
}
