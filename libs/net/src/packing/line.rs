//! Packed objects as lines of text, which pass every proxy that passes a watch.
//!
//! A line is `z`, the type of the event, the UID and the message in Base64, with spaces between the
//! last three. In a list, it has no type, and stands for an item. No line of JSON begins with `z`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::message::Damaged;
use super::unpacker::Unpacker;

const PREFIX: char = 'z';

/// Returns a line with its end. `event` is empty for the item of a list.
pub fn write(event: &str, uid: &str, message: &[u8]) -> Vec<u8> {
    format!("{PREFIX}{event} {uid} {}\n", STANDARD.encode(message)).into_bytes()
}

/// Returns whether a line is packed.
pub fn is_packed(line: &[u8]) -> bool {
    line.first().is_some_and(|it| char::from(*it) == PREFIX)
}

impl Unpacker {
    /// Returns the JSON of the event or item that a packed line stands for.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::unpack`].
    pub fn unpack_line(&mut self, line: &[u8], limit: usize) -> Result<Vec<u8>, Damaged> {
        let line = str::from_utf8(line).map_err(|_| Damaged)?;
        let fields = line.trim_end().strip_prefix(PREFIX).and_then(|it| {
            let (event, rest) = it.split_once(' ')?;
            let (uid, message) = rest.rsplit_once(' ')?;
            Some((event, uid, STANDARD.decode(message).ok()?))
        });
        let (event, uid, message) = fields.ok_or(Damaged)?;
        let object = self.unpack(uid, &message, limit)?;
        match event {
            "" => return Ok(object),
            "ADDED" | "MODIFIED" => {}
            "DELETED" => self.forget(uid),
            _ => return Err(Damaged),
        }
        let head = format!(r#"{{"type":"{event}","object":"#);
        Ok([head.as_bytes(), &object, b"}"].concat())
    }
}
