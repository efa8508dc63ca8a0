//! Cuts the managed fields out of JSON before it is parsed.
//!
//! They are most of an object's metadata, and consist of so many short strings that skipping them
//! costs a parser more than reading all the rest.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::LazyLock;

use memchr::memmem::Finder;

/// It cannot be part of a string, in which the quotes would be escaped.
const START: &str = r#","managedFields":["#;
/// To copy more than this would cost more than it saves.
const MAX_BYTES: usize = 32 << 10;

/// JSON whose first list of managed fields may have been emptied.
pub(super) struct Abridged<'a> {
    pub(super) json: Cow<'a, [u8]>,
    /// The part of the original that is missing.
    cut: Range<usize>,
}

impl<'a> Abridged<'a> {
    /// Abridges JSON that the server has written. The part that is cut is not validated.
    pub(super) fn new(json: &'a [u8]) -> Self {
        let cut = managed_fields(json).unwrap_or_default();
        let json = if cut.is_empty() {
            json.into()
        } else {
            [&json[..cut.start], &json[cut.end..]].concat().into()
        };
        Self { json, cut }
    }

    /// Returns where a slice of [`Self::json`] is in the original.
    pub(super) fn locate(&self, part: &[u8]) -> Range<usize> {
        let original = |at| {
            if at < self.cut.start {
                at
            } else {
                at + self.cut.len()
            }
        };
        let start = part.as_ptr().addr() - self.json.as_ptr().addr();
        original(start)..original(start + part.len())
    }
}

/// Finds what is between the brackets of the first list of managed fields.
fn managed_fields(json: &[u8]) -> Option<Range<usize>> {
    static FINDER: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new(START));
    if json.len() > MAX_BYTES {
        return None;
    }
    let start = FINDER.find(json)? + START.len();
    let (mut from, mut depth, mut quotes) = (start, 0_usize, 0);
    loop {
        let at = from + memchr::memchr3(b'[', b']', b'\\', json.get(from..)?)?;
        quotes += memchr::memchr_iter(b'"', &json[from..at]).count();
        from = at + 1;
        match json[at] {
            b'\\' => from += 1,
            _ if quotes % 2 == 1 => {} // inside a string
            b'[' => depth += 1,
            _ if depth == 0 => return Some(start..at),
            _ => depth -= 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn only_the_managed_fields_are_cut_whatever_the_strings_contain() {
        let pieces = ["", "[", "]", "\"", "\\", "é", START];
        let pairs = pieces.iter().flat_map(|a| pieces.map(|b| [a, b].concat()));
        for text in pairs.flat_map(|ab| pieces.map(|c| [&ab, c].concat())) {
            let entries = json!([{&text: [[], [text]]}, {"a": 1, "managedFields": [text]}]);
            let mut object = json!({"a": text, "managedFields": entries, "z": [text]});
            let original = object.to_string();
            let abridged = Abridged::new(original.as_bytes());
            object["managedFields"] = json!([]);
            let json = &*abridged.json;
            assert_eq!(serde_json::from_slice::<Value>(json).unwrap(), object);
            assert_eq!(abridged.locate(json), 0..original.len());
            for part in [&json[1..4], &json[json.len() - 4..]] {
                assert_eq!(&original.as_bytes()[abridged.locate(part)], part);
            }
        }
    }

    #[test]
    fn unfinished_and_large_texts_stay_whole() {
        let large = format!("\"{}\"]}}", "x".repeat(MAX_BYTES));
        for rest in ["", "[]", "\"]", "\"\\", &large] {
            let json = format!(r#"{{"a":1{START}{rest}"#);
            assert_eq!(&*Abridged::new(json.as_bytes()).json, json.as_bytes());
        }
    }
}
