//! One step of a field's path, in the forms and the order that `FieldsV1` has.

use std::fmt;

use serde::{Serialize, Serializer};
use serde_json::{Map, Value};

use super::error::ParseError;
use super::ordered::Ordered;

/// One step of a path. Variants are in the order in which sets list them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Element {
    /// A field of a map: `f:name`.
    Field(String),
    /// The item of a list that has these values in its key fields, sorted by name:
    /// `k:{"name":"a"}`.
    Key(Vec<(String, Ordered)>),
    /// The item of a list that is this value: `v:"a"`.
    Value(Ordered),
    /// An item by its index: `i:0`.
    Index(u64),
}

impl Element {
    /// Returns the element for the field `name` of a map.
    pub fn field(name: &str) -> Self {
        Self::Field(name.to_owned())
    }

    /// Parses a key of `FieldsV1`. `None` for kinds of steps that are not known, which are
    /// skipped, as a later version may have added them.
    ///
    /// # Errors
    ///
    /// Fails if the key is malformed.
    pub fn parse(text: &str) -> Result<Option<Self>, ParseError> {
        let (kind, rest) = text
            .split_once(':')
            .filter(|(kind, _)| kind.len() == 1)
            .ok_or_else(|| ParseError::MissingPrefix(text.to_owned()))?;
        let invalid = |error| ParseError::InvalidJson(text.to_owned(), error);
        Ok(Some(match kind {
            "f" => Self::field(rest),
            "v" => Self::Value(Ordered(serde_json::from_str(rest).map_err(invalid)?)),
            "k" => Self::key(serde_json::from_str(rest).map_err(invalid)?),
            "i" => Self::Index(
                rest.parse()
                    .map_err(|_| ParseError::InvalidIndex(text.to_owned()))?,
            ),
            _ => return Ok(None),
        }))
    }

    /// The step to the item with these key fields.
    pub fn key(fields: Map<String, Value>) -> Self {
        let mut key: Vec<_> = fields.into_iter().map(|(k, v)| (k, Ordered(v))).collect();
        key.sort_by(|(a, _), (b, _)| a.cmp(b));
        Self::Key(key)
    }

    /// The step as a key of `FieldsV1`.
    pub fn text(&self) -> String {
        match self {
            Self::Field(name) => ["f:", name].concat(),
            Self::Key(fields) => go_json("k:", &KeyFields(fields)),
            Self::Value(value) => go_json("v:", &value.0),
            Self::Index(at) => format!("i:{at}"),
        }
    }
}

struct KeyFields<'a>(&'a [(String, Ordered)]);

impl Serialize for KeyFields<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, &value.0)))
    }
}

/// Appends JSON as Go writes it, with `<`, `>` and `&` escaped, to `prefix`.
fn go_json(prefix: &str, value: &impl Serialize) -> String {
    let mut text = serde_json::to_string(value).expect("JSON values serialize");
    text.insert_str(0, prefix);
    if !text.contains(['<', '>', '&']) {
        return text;
    }
    text.replace('<', "\\u003c")
        .replace('>', "\\u003e")
        .replace('&', "\\u0026")
}

impl fmt::Display for Element {
    /// Formats the step as in conflict messages: `.name`, `[name="a"]`, `[="a"]`, `[0]`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(name) => write!(f, ".{name}"),
            Self::Key(fields) => {
                let fields: Vec<String> = fields
                    .iter()
                    .map(|(name, value)| format!("{name}={}", value.0))
                    .collect();
                write!(f, "[{}]", fields.join(","))
            }
            Self::Value(value) => write!(f, "[={}]", value.0),
            Self::Index(at) => write!(f, "[{at}]"),
        }
    }
}

/// Formats a path as in conflict messages.
pub fn path_text(path: &[Element]) -> String {
    path.iter().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_survive_a_round_trip_and_read_well() {
        for (text, read) in [
            ("f:spec", ".spec"),
            ("f:a:b/c", ".a:b/c"),
            ("k:{\"name\":\"web\"}", "[name=\"web\"]"),
            (
                "k:{\"containerPort\":80,\"protocol\":\"TCP\"}",
                "[containerPort=80,protocol=\"TCP\"]",
            ),
            ("v:\"a/b\"", "[=\"a/b\"]"),
            ("v:5", "[=5]"),
            ("v:\"\\u003ca\\u0026b\\u003e\"", "[=\"<a&b>\"]"),
            ("i:3", "[3]"),
        ] {
            let element = Element::parse(text).unwrap().unwrap();
            assert_eq!(element.text(), text);
            assert_eq!(element.to_string(), read);
        }
        let unsorted = Element::parse("k:{\"b\":1,\"a\":2}").unwrap().unwrap();
        assert_eq!(unsorted.text(), "k:{\"a\":2,\"b\":1}");
    }

    #[test]
    fn unknown_steps_are_skipped_and_malformed_ones_refused() {
        assert_eq!(Element::parse("z:what").unwrap(), None);
        for text in ["spec", "", "ff:a", "k:[]", "k:{", "v:", "i:x"] {
            assert!(Element::parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn steps_have_one_order() {
        let mut steps: Vec<Element> = [
            "i:0",
            "v:\"a\"",
            "v:10",
            "v:9",
            "k:{\"p\":443}",
            "k:{\"p\":80}",
            "f:b",
            "f:a",
        ]
        .iter()
        .map(|t| Element::parse(t).unwrap().unwrap())
        .collect();
        steps.sort();
        let texts: Vec<String> = steps.iter().map(Element::text).collect();
        assert_eq!(
            texts,
            [
                "f:a",
                "f:b",
                "k:{\"p\":80}",
                "k:{\"p\":443}",
                "v:9",
                "v:10",
                "v:\"a\"",
                "i:0"
            ]
        );
    }
}
