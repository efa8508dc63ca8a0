//! JSON as Go's encoder writes a map: compact, with keys in byte order and HTML escaped. Status
//! hashes are computed from this text, so it must match byte for byte.
//!
//! ```
//! use muster_cloudevents::canonical::canonical_json;
//!
//! let value = serde_json::json!({"b": "<", "a": 1});
//! assert_eq!(canonical_json(&value), r#"{"a":1,"b":"\u003c"}"#);
//! ```

use std::io::{self, Write};

use ring::digest::{Context, SHA256, digest};
use serde::Serialize;
use serde_json::Value;
use serde_json::ser::Formatter;

/// Serializes a value as canonical JSON.
pub fn canonical_json(value: &Value) -> String {
    let mut value = value.clone();
    value.sort_all_objects();
    let mut json = Vec::new();
    write(&mut json, &value);
    String::from_utf8(json).unwrap_or_default()
}

/// Returns the SHA-256 of a value's canonical JSON, in lowercase hex.
pub fn canonical_hash(value: &Value) -> String {
    hex::encode(digest(&SHA256, canonical_json(value).as_bytes()))
}

/// Like [`canonical_hash`], for a value that serializes its keys in byte order.
pub(crate) fn hash_of_sorted(value: &impl Serialize) -> String {
    // Enough for a status with one manifest. A larger one is hashed in pieces.
    let mut writer = io::BufWriter::with_capacity(4096, Hasher(Context::new(&SHA256)));
    write(&mut writer, value);
    let (Hasher(mut hasher), rest) = writer.into_parts();
    hasher.update(&rest.unwrap_or_default());
    hex::encode(hasher.finish())
}

struct Hasher(Context);

impl Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn write(writer: impl Write, value: &impl Serialize) {
    // The values are plain data, and the writers are in memory.
    let _ = value.serialize(&mut serde_json::Serializer::with_formatter(
        writer, EscapeHtml,
    ));
}

/// Escapes what Go does and serde_json does not. Statuses contain only integers, which both format
/// alike.
struct EscapeHtml;

impl Formatter for EscapeHtml {
    #[inline]
    fn write_string_fragment<W>(&mut self, writer: &mut W, text: &str) -> io::Result<()>
    where
        W: ?Sized + Write,
    {
        // Without an early exit, this is vectorized. 0xe2 starts the two separators.
        let is_suspect = |byte| matches!(byte, b'<' | b'>' | b'&' | 0xe2);
        if !text.bytes().fold(false, |any, byte| any | is_suspect(byte)) {
            return writer.write_all(text.as_bytes());
        }
        text.chars().try_for_each(|c| match c {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => write!(writer, "\\u{:04x}", u32::from(c)),
            c => write!(writer, "{c}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn keys_are_in_byte_order_and_html_is_escaped() {
        let value = json!({"b": [1, null, true], "a": "<&>\u{2029}é\u{1}", "B": {}});
        assert_eq!(
            canonical_json(&value),
            r#"{"B":{},"a":"\u003c\u0026\u003e\u2029é\u0001","b":[1,null,true]}"#
        );
    }

    #[test]
    fn the_hash_covers_the_canonical_json() {
        assert_eq!(
            canonical_hash(&json!({"resourceStatus": {}})),
            "3a4ba43801251ccdf889a3154674d23a35ab996aacfc00de92e61dbb2f5cf189"
        );
    }
}
