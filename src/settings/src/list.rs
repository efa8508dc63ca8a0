//! String lists: arrays in TOML, comma-separated values in environment variables and flags.

use std::fmt;

use serde::de::{SeqAccess, Visitor};
use serde::{Deserializer, de};

/// Reads an array as the file would have it. Any other text is split at commas, without whitespace
/// and empty items.
pub(super) fn parse(text: &str) -> Vec<String> {
    if let Some(items) = array(text) {
        return items;
    }
    let parts = text.split(',').map(str::trim);
    let parts = parts.filter(|part| !part.is_empty());
    parts.map(str::to_owned).collect()
}

fn array(text: &str) -> Option<Vec<String>> {
    let value = toml::de::DeValue::parse(text.trim()).ok()?;
    let items = value.get_ref().as_array()?.iter();
    let items = items.map(|it| it.get_ref().as_str().map(str::to_owned));
    items.collect()
}

/// Deserializes a list field.
pub(super) fn deserialize<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<String>, D::Error> {
    struct Strings;
    impl<'de> Visitor<'de> for Strings {
        type Value = Vec<String>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("a list of strings")
        }

        fn visit_str<E: de::Error>(self, text: &str) -> Result<Self::Value, E> {
            Ok(parse(text))
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
            let mut texts = Vec::new();
            while let Some(text) = items.next_element()? {
                texts.push(text);
            }
            Ok(texts)
        }
    }
    deserializer.deserialize_any(Strings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_takes_a_list_with_commas_or_as_in_the_file() {
        for text in ["a,b", " a, b,", r#"["a", "b"]"#, " ['a','b'] "] {
            assert_eq!(parse(text), ["a", "b"], "{text}");
        }
        assert!(parse("[]").is_empty());
        assert_eq!(parse("[::1]"), ["[::1]"]);
    }
}
