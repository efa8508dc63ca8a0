//! Writes YAML that all parsers interpret the same way.
//!
//! The output is read by kubectl and controllers, mostly with YAML 1.1 parsers, and shown in diffs.
//! A string is unquoted only if no YAML version reads it as another type, so `no`, `0o7`, `1_0`,
//! `=` and anything that starts like a number are quoted. Multi-line strings use block style for
//! readable diffs, unless that would lose leading whitespace, trailing blanks or special line
//! breaks.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Number;

/// Maximum depth in block style. Deeper levels use flow style, because indentation would outweigh
/// the content.
const MAX_BLOCK_DEPTH: usize = 32;

/// Maximum length of an implicit key, in bytes. Parsers look for the colon only within 1,024
/// characters.
const MAX_SIMPLE_KEY_BYTES: usize = 512;

/// Writes a JSON document as YAML; entries keep their order.
///
/// # Errors
///
/// Fails if the input is not JSON or nests more than 127 levels deep.
pub fn from_json(json: &str) -> serde_json::Result<String> {
    let mut out = String::with_capacity(json.len());
    let mut parser = serde_json::Deserializer::from_str(json);
    Writer::new(&mut out, Position::Root).deserialize(&mut parser)?;
    parser.end()?;
    Ok(out)
}

/// Where a value is written. The numbers are the indentation level of its parent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    Root,
    /// After `key: `.
    MapValue(usize),
    /// After `- `.
    ListItem(usize),
    /// Inside brackets or braces.
    Flow,
}

/// Writes one value while it is parsed, without building a tree.
struct Writer<'a> {
    out: &'a mut String,
    position: Position,
}

impl<'a> Writer<'a> {
    const fn new(out: &'a mut String, position: Position) -> Self {
        Self { out, position }
    }

    /// Returns the level of a collection's entries, or `None` if it is written in flow style.
    const fn block_level(&self, indent_below_key: usize) -> Option<usize> {
        match self.position {
            Position::Root => Some(0),
            Position::MapValue(level) if level < MAX_BLOCK_DEPTH => Some(level + indent_below_key),
            Position::ListItem(level) if level < MAX_BLOCK_DEPTH => Some(level + 1),
            _ => None,
        }
    }

    /// Writes the separator or indentation before an entry of a collection.
    fn start_entry(&mut self, level: Option<usize>, is_first: bool, open: char) {
        match (level, self.position) {
            (None, _) if is_first => self.out.push(open),
            (None, _) => self.out.push_str(", "),
            (Some(level), _) if !is_first => indent(self.out, level),
            (Some(level), Position::MapValue(_)) => {
                self.out.pop(); // the space after the colon
                self.out.push('\n');
                indent(self.out, level);
            }
            (Some(_), _) => {}
        }
    }

    /// Writes the end of a value, and ends the line unless in flow style.
    fn finish(self, text: &str) {
        self.out.push_str(text);
        if self.position != Position::Flow {
            self.out.push('\n');
        }
    }
}

impl<'de> DeserializeSeed<'de> for Writer<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Writer<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.finish("null");
        Ok(())
    }

    fn visit_bool<E>(self, flag: bool) -> Result<(), E> {
        self.finish(if flag { "true" } else { "false" });
        Ok(())
    }

    fn visit_i64<E>(self, number: i64) -> Result<(), E> {
        self.finish(&number.to_string());
        Ok(())
    }

    fn visit_u64<E>(self, number: u64) -> Result<(), E> {
        self.finish(&number.to_string());
        Ok(())
    }

    fn visit_f64<E>(self, number: f64) -> Result<(), E> {
        let text = Number::from_f64(number).map(|number| number.to_string());
        self.finish(text.as_deref().unwrap_or("null"));
        Ok(())
    }

    fn visit_str<E>(self, text: &str) -> Result<(), E> {
        match self.position {
            Position::MapValue(level) | Position::ListItem(level) if is_block(text) => {
                write_block(self.out, text, level + 1);
            }
            Position::MapValue(_) | Position::ListItem(_) if is_plain(text) => self.finish(text),
            _ => {
                write_quoted(self.out, text);
                self.finish("");
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        // Like kubectl, do not indent a list below its key.
        let level = self.block_level(0);
        let mut is_first = true;
        while items
            .next_element_seed(Item {
                list: &mut self,
                level,
                is_first,
            })?
            .is_some()
        {
            is_first = false;
        }
        if is_first {
            self.finish("[]");
        } else if level.is_none() {
            self.finish("]");
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut entries: A) -> Result<(), A::Error> {
        let level = self.block_level(1);
        let position = level.map_or(Position::Flow, Position::MapValue);
        let mut is_first = true;
        while let Some(key) = entries.next_key::<String>()? {
            self.start_entry(level, is_first, '{');
            write_key(self.out, &key, level);
            entries.next_value_seed(Writer::new(self.out, position))?;
            is_first = false;
        }
        if is_first {
            self.finish("{}");
        } else if level.is_none() {
            self.finish("}");
        }
        Ok(())
    }
}

/// Writes a list item with its prefix, once the parser has found that there is one.
struct Item<'a, 'out> {
    list: &'a mut Writer<'out>,
    level: Option<usize>,
    is_first: bool,
}

impl<'de> DeserializeSeed<'de> for Item<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        self.list.start_entry(self.level, self.is_first, '[');
        if self.level.is_some() {
            self.list.out.push_str("- ");
        }
        let position = self.level.map_or(Position::Flow, Position::ListItem);
        Writer::new(self.list.out, position).deserialize(deserializer)
    }
}

fn indent(out: &mut String, level: usize) {
    out.extend(std::iter::repeat_n("  ", level));
}

/// Writes a literal block whose lines are at `level`.
fn write_block(out: &mut String, text: &str, level: usize) {
    out.push_str(if text.ends_with('\n') { "|\n" } else { "|-\n" });
    for line in text.lines() {
        if !line.is_empty() {
            indent(out, level);
            out.push_str(line);
        }
        out.push('\n');
    }
}

/// Writes `key: `. The level is `None` in flow style.
fn write_key(out: &mut String, key: &str, level: Option<usize>) {
    let start = out.len();
    if level.is_some() && is_plain(key) {
        out.push_str(key);
    } else {
        write_quoted(out, key);
    }
    if out.len() - start > MAX_SIMPLE_KEY_BYTES {
        out.insert_str(start, "? ");
        out.push(if level.is_some() { '\n' } else { ' ' });
        indent(out, level.unwrap_or(0));
    }
    out.push_str(": ");
}

fn write_quoted(out: &mut String, text: &str) {
    use fmt::Write as _; // Writing to a String cannot fail.

    out.push('"');
    for character in text.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            _ if is_printable(character) => out.push(character),
            _ if u32::from(character) <= 0xffff => {
                let _ = write!(out, "\\u{:04X}", u32::from(character));
            }
            _ => {
                let _ = write!(out, "\\U{:08X}", u32::from(character));
            }
        }
    }
    out.push('"');
}

/// Returns whether a character needs no escape and is not a line break.
fn is_printable(character: char) -> bool {
    !character.is_control()
        && !matches!(
            character,
            '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
        )
}

/// Returns whether a string can be written without quotes in every YAML version.
fn is_plain(text: &str) -> bool {
    // YAML 1.1 reads some spellings of these as booleans or null.
    const WORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
    let begins = text.starts_with(|first: char| first.is_ascii_alphabetic() || first == '/');
    let inside =
        |character: char| character.is_ascii_alphanumeric() || " _./:@%+=~,()-".contains(character);
    begins
        && text.chars().all(inside)
        && !text.ends_with([' ', ':'])
        && !text.contains(": ")
        && !WORDS.iter().any(|word| text.eq_ignore_ascii_case(word))
}

/// Returns whether block style preserves the string exactly.
fn is_block(text: &str) -> bool {
    let first = text.trim_start_matches('\n');
    text.trim_end_matches('\n').contains('\n')
        && !text.ends_with("\n\n")
        && !first.starts_with([' ', '\t'])
        && text
            .chars()
            .all(|character| matches!(character, '\n' | '\t') || is_printable(character))
        && !text.lines().any(|line| line.ends_with([' ', '\t']))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn yaml(value: &Value) -> String {
        from_json(&value.to_string()).unwrap()
    }

    #[test]
    fn objects_use_conventional_style() {
        let text = r#"{"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": "a", "labels": {}},
            "items": [], "n": [1, 2.5, null, true, "nginx:1.25", "a b"],
            "data": {"conf": "a: 1\n\n  b: 2\n", "last": "x\ny", "port": "8080", "no": "Yes",
                "list": [{"a": "x", "b": ["y"]}, [1, [2]]]}}"#;
        let expected = "\
kind: ConfigMap
apiVersion: v1
metadata:
  name: a
  labels: {}
items: []
\"n\":
- 1
- 2.5
- null
- true
- nginx:1.25
- a b
data:
  conf: |
    a: 1

      b: 2
  last: |-
    x
    y
  port: \"8080\"
  \"no\": \"Yes\"
  list:
  - a: x
    b:
    - \"y\"
  - - 1
    - - 2
";
        assert_eq!(from_json(text).unwrap(), expected);
    }

    #[test]
    fn a_float_keeps_its_last_digit() {
        let text = "9.222337203685755e+35";
        assert_eq!(from_json(text).unwrap().trim_end(), text);
    }

    #[test]
    fn ambiguous_strings_are_quoted() {
        for (text, expected) in [
            ("\tgo build\n\tgo test\n", r#""\tgo build\n\tgo test\n""#),
            ("\n\tx\ny\n", r#""\n\tx\ny\n""#),
            ("  x\ny\n", r#""  x\ny\n""#),
            ("x \ny\n", r#""x \ny\n""#),
            ("x\ny\n\n", r#""x\ny\n\n""#),
            ("x\r\ny\r\n", r#""x\r\ny\r\n""#),
            ("x\u{85}y\nz", r#""x\u0085y\nz""#),
            ("\u{feff}x", r#""\uFEFFx""#),
            ("\u{2028}", r#""\u2028""#),
            ("\u{10fffe}\0", "\"\u{10fffe}\\u0000\""),
            ("=", r#""=""#),
            ("<<", r#""<<""#),
            ("~", r#""~""#),
            ("0o7", r#""0o7""#),
            ("1:20", r#""1:20""#),
            (".inf", r#"".inf""#),
            ("OFF", r#""OFF""#),
            ("a: b", r#""a: b""#),
            ("a #b", r#""a #b""#),
            ("a:", r#""a:""#),
            ("a ", r#""a ""#),
            ("", r#""""#),
            ("---", r#""---""#),
            ("é", "\"é\""),
        ] {
            assert_eq!(yaml(&json!({ "k": text })), format!("k: {expected}\n"));
        }
    }

    #[test]
    fn long_keys_are_explicit() {
        let key = "k".repeat(MAX_SIMPLE_KEY_BYTES + 1);
        let object = json!({ "a": { &key: {"b": 1} } });
        let text = yaml(&object);
        assert_eq!(text, format!("a:\n  ? {key}\n  :\n    b: 1\n"));
        assert_eq!(serde_saphyr::from_str::<Value>(&text).unwrap(), object);
        let at_limit = json!({ &key[1..]: 1 });
        assert_eq!(yaml(&at_limit), format!("{}: 1\n", &key[1..]));
    }

    #[test]
    fn deep_nesting_uses_flow_style() {
        let mut object = json!(vec!["x\ny"; 1_000]);
        for _ in 0..60 {
            object = json!({ "k": object });
        }
        let text = yaml(&object);
        assert!(text.len() < 20_000, "{}", text.len());
        assert_eq!(serde_saphyr::from_str::<Value>(&text).unwrap(), object);
        let beyond = format!("{}{}", "[".repeat(128), "]".repeat(128));
        assert!(from_json(&beyond).is_err());
    }

    /// Characters and words that mean something to some version of YAML.
    fn any_text() -> impl Strategy<Value = String> {
        let part = prop::sample::select(vec![
            "a",
            "b",
            " ",
            "  ",
            "\t",
            "\n",
            "\n\n",
            "\r",
            ":",
            ": ",
            " #",
            "-",
            "- ",
            "? ",
            "'",
            "\"",
            "\\",
            "|",
            ">",
            "&a",
            "*a",
            "!t",
            "%",
            "@",
            "`",
            "{",
            "}",
            "[",
            "]",
            ",",
            "=",
            "<<",
            "~",
            "---",
            "...",
            "0",
            "0x1",
            "1e3",
            "1_0",
            "0b1",
            ".5",
            "+1",
            "y",
            "No",
            "ON",
            "null",
            "true",
            "2026-01-01",
            "1:20",
            "\u{85}",
            "\u{2028}",
            "\u{feff}",
            "\0",
            "\u{7f}",
            "é",
            "\u{1F389}",
            "\u{fffe}",
            "/",
        ]);
        prop_oneof![
            3 => proptest::collection::vec(part, 0..8).prop_map(|parts| parts.concat()),
            1 => any::<String>(),
        ]
    }

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            any_text().prop_map(Value::from),
        ];
        leaf.prop_recursive(5, 32, 4, |inner| {
            prop_oneof![
                proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
                proptest::collection::btree_map(any_text(), inner, 0..4)
                    .prop_map(|entries| entries.into_iter().collect::<Value>()),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn documents_round_trip(value in any_json()) {
            let text = yaml(&value);
            let read: Value = serde_saphyr::from_str(&text).unwrap();
            prop_assert_eq!(read, value, "{}", text);
        }
    }
}
