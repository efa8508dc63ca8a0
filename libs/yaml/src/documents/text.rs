//! Turns bytes into text.

use std::borrow::Cow;

use super::error::{AtLine, Problem};

/// Returns the line at the end of `before`.
pub(super) fn line_after(before: &[u8]) -> usize {
    before.split(|byte| *byte == b'\n').count()
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which Windows PowerShell writes.
///
/// kubectl replaces invalid bytes. That would deliver other text than the user wrote.
pub(super) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, AtLine> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    // UTF-16 without its mark is valid UTF-8.
    if has_errors || text.chars().take(2).any(|it| it == '\0') {
        let at = text
            .find(['\0', char::REPLACEMENT_CHARACTER])
            .unwrap_or_default();
        return Err((line_after(&text.as_bytes()[..at]), Problem::Encoding));
    }
    Ok(text)
}
