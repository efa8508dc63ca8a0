//! The encodings of the values that go into stored names.
//!
//! They look like Rust's `Debug` output, which a compiler or a renamed field may change. These must
//! not change, because an object that gets another name is written again, and rolled out.

use std::fmt::Write as _;

/// Puts a text into double quotes, and escapes those, backslashes and control characters.
pub fn quoted(text: &str) -> String {
    let mut out = String::from('"');
    for char in text.chars() {
        match char {
            '"' | '\\' => out.extend(['\\', char]),
            '\0' => out.push_str("\\0"),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            _ if char.is_control() => {
                let _ = write!(out, "\\u{{{:x}}}", u32::from(char));
            }
            _ => out.push(char),
        }
    }
    out + "\""
}

/// Encodes a text that may be absent, as `Some("a")` or `None`.
pub fn optional(text: Option<&str>) -> String {
    text.map_or_else(|| "None".to_owned(), |it| format!("Some({})", quoted(it)))
}

/// Encodes texts as `["a", "b"]`.
pub fn list<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let texts: Vec<_> = texts.into_iter().map(quoted).collect();
    format!("[{}]", texts.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encodings_are_those_of_the_releases() {
        assert_eq!(
            quoted("${a['é']} \"\\\0\t\n\r\x1b\x7f"),
            r#""${a['é']} \"\\\0\t\n\r\u{1b}\u{7f}""#
        );
        assert_eq!(optional(None), "None");
        assert_eq!(optional(Some("")), r#"Some("")"#);
        assert_eq!(list([]), "[]");
        assert_eq!(list(["a", "b"]), r#"["a", "b"]"#);
    }
}
