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
    let (rest, unit): (_, fn([u8; 2]) -> u16) = match bytes {
        [0xff, 0xfe, rest @ ..] => (rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => (rest, u16::from_be_bytes),
        [0, ..] | [_, 0, ..] => return Err((1, Problem::Encoding)),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => {
            return str::from_utf8(rest)
                .map(Cow::Borrowed)
                .map_err(|error| (line_after(&rest[..error.valid_up_to()]), Problem::Encoding));
        }
    };
    let (pairs, odd) = rest.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    let decoded = char::decode_utf16(pairs.iter().copied().map(unit))
        .try_for_each(|character| character.map(|it| text.push(it)));
    if decoded.is_err() || !odd.is_empty() {
        return Err((line_after(text.as_bytes()), Problem::Encoding));
    }
    Ok(text.into())
}
