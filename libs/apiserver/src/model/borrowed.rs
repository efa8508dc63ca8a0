//! A JSON tree that borrows its strings from the text. It takes fewer allocations than a
//! [`Value`], and holds only what statuses commonly do.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

/// A value without nulls, fractions or duplicate keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Borrowed<'a> {
    Bool(bool),
    Integer(i64),
    /// It is borrowed only if it needs no escapes.
    Text(Cow<'a, str>),
    List(Vec<Self>),
    /// Ordered by name.
    Map(Vec<(Cow<'a, str>, Self)>),
}

impl<'a> Borrowed<'a> {
    /// Returns `None` if the text is invalid, or has a value that this type does not hold.
    pub(crate) fn parse(json: &'a str) -> Option<Self> {
        serde_json::from_str(json).ok()
    }

    /// Returns a field of a map.
    pub(crate) fn get(&self, name: &str) -> Option<&Self> {
        let Self::Map(fields) = self else {
            return None;
        };
        let found = fields.binary_search_by(|(field, _)| (**field).cmp(name));
        found.ok().map(|at| &fields[at].1)
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// Returns this merge patch (RFC 7386), applied to `old`.
    pub(crate) fn merged_into(self, old: Option<&Self>) -> Self {
        match (self, old) {
            (Self::Map(changes), Some(old @ Self::Map(before))) => {
                let is_changed = |name| changes.binary_search_by(|(it, _)| it.cmp(name)).is_ok();
                let kept = before.iter().filter(|(name, _)| !is_changed(name));
                let mut fields: Vec<_> = kept.cloned().collect();
                fields.extend(changes.into_iter().map(|(name, change)| {
                    let merged = change.merged_into(old.get(&name));
                    (name, merged)
                }));
                fields.sort_by(|(a, _), (b, _)| a.cmp(b));
                Self::Map(fields)
            }
            (replacement, _) => replacement,
        }
    }

    /// Appends the same text as `serde_json` writes for a [`Value`].
    pub(crate) fn write(&self, json: &mut Vec<u8>) {
        match self {
            Self::Bool(value) => write_with_serde(json, value),
            Self::Integer(value) => write_with_serde(json, value),
            Self::Text(text) => write_text(json, text),
            Self::List(items) => write_all(json, *b"[]", items, |json, item| item.write(json)),
            Self::Map(fields) => write_all(json, *b"{}", fields, |json, (name, value)| {
                write_text(json, name);
                json.push(b':');
                value.write(json);
            }),
        }
    }
}

fn write_with_serde(json: &mut Vec<u8>, value: &impl serde::Serialize) {
    serde_json::to_writer(json, value).expect("a scalar serialises");
}

#[allow(clippy::ptr_arg, reason = "a borrowed text has no escapes")]
fn write_text(json: &mut Vec<u8>, text: &Cow<'_, str>) {
    match text {
        Cow::Borrowed(plain) => {
            json.push(b'"');
            json.extend_from_slice(plain.as_bytes());
            json.push(b'"');
        }
        Cow::Owned(text) => write_with_serde(json, text),
    }
}

fn write_all<T>(
    json: &mut Vec<u8>,
    [open, close]: [u8; 2],
    parts: &[T],
    write: impl Fn(&mut Vec<u8>, &T),
) {
    json.push(open);
    for (at, part) in parts.iter().enumerate() {
        if at > 0 {
            json.push(b',');
        }
        write(json, part);
    }
    json.push(close);
}

impl From<&Borrowed<'_>> for Value {
    fn from(value: &Borrowed<'_>) -> Self {
        match value {
            Borrowed::Bool(value) => (*value).into(),
            Borrowed::Integer(value) => (*value).into(),
            Borrowed::Text(text) => (**text).into(),
            Borrowed::List(items) => items.iter().collect(),
            Borrowed::Map(fields) => fields.iter().map(|(name, it)| (&**name, it)).collect(),
        }
    }
}

impl<'de> Deserialize<'de> for Borrowed<'de> {
    fn deserialize<D: Deserializer<'de>>(parser: D) -> Result<Self, D::Error> {
        parser.deserialize_any(Builder)
    }
}

#[derive(serde::Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

struct Builder;

impl<'de> Visitor<'de> for Builder {
    type Value = Borrowed<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON without nulls and fractions")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Self::Value, E> {
        Ok(Borrowed::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Self::Value, E> {
        Ok(Borrowed::Integer(value))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Self::Value, E> {
        value.try_into().map(Borrowed::Integer).map_err(E::custom)
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Self::Value, E> {
        Ok(Borrowed::Text(text.into()))
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Borrowed::Text(text.to_owned().into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = access.next_element()? {
            items.push(item);
        }
        Ok(Borrowed::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Self::Value, A::Error> {
        // Enough for a condition.
        let mut fields = Vec::with_capacity(7);
        while let Some((Name(name), value)) = access.next_entry()? {
            fields.push((name, value));
        }
        if !fields.is_sorted_by(|(a, _), (b, _)| a < b) {
            fields.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
            if fields.windows(2).any(|pair| pair[0].0 == pair[1].0) {
                return Err(A::Error::custom("duplicate field"));
            }
        }
        Ok(Borrowed::Map(fields))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_written_like_a_value() {
        let text = r#"{"z": [1, -2, true, {}, []], "a\"": "\u00e9\n\/", "é": "<é\u007f", "B": ""}"#;
        let (borrowed, value) = (Borrowed::parse(text).unwrap(), text.parse::<Value>());
        let mut json = Vec::new();
        borrowed.write(&mut json);
        assert_eq!(Value::from(&borrowed), *value.as_ref().unwrap());
        assert_eq!(String::from_utf8(json).unwrap(), value.unwrap().to_string());
    }

    #[test]
    fn other_values_are_not_parsed() {
        let deep = "[".repeat(200) + &"]".repeat(200);
        let repeated = r#"{"a": 1, "b": 2, "\u0061": 3}"#;
        for text in ["[null]", "1.0", "9223372036854775808", repeated, &deep, "{"] {
            assert_eq!(Borrowed::parse(text), None, "{text}");
        }
    }
}
