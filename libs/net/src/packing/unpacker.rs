//! The receiver's end. It keeps the last text of each object, compressed.

use std::fmt;

use super::frame::{compress, expand};
use super::message::{Damaged, Message, digest, guard};
use super::recent::{Measured, Recent};

/// The two parts of a text, or their frames.
#[derive(Default)]
struct Parts {
    rest: Vec<u8>,
    spec: Vec<u8>,
}

impl Measured for Parts {
    fn bytes(&self) -> usize {
        self.rest.len() + self.spec.len()
    }
}

impl Parts {
    fn expanded(&self) -> Option<Self> {
        Some(Self {
            rest: expand(&self.rest, &[], usize::MAX)?,
            spec: expand(&self.spec, &[], usize::MAX)?,
        })
    }

    /// Returns the text of a message whose base this is.
    fn followed_by(self, message: &Message<'_>, limit: usize) -> Option<Self> {
        let rest = expand(message.rest, &self.rest, limit)?;
        let spec = match message.spec {
            [] => self.spec,
            frame => expand(frame, &self.spec, limit - rest.len())?,
        };
        let is_intact = message.at <= rest.len()
            && rest.len() + spec.len() <= limit
            && guard(&digest(&spec), message.at, &rest) == message.guard;
        is_intact.then_some(Self { rest, spec })
    }

    fn joined(&self, at: usize) -> Vec<u8> {
        [&self.rest[..at], &self.spec, &self.rest[at..]].concat()
    }
}

/// Unpacks the messages of one sender.
#[derive(Default)]
pub struct Unpacker(Recent<String, Parts>);

/// Omits the texts, which can contain Secrets.
impl fmt::Debug for Unpacker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Unpacker").finish_non_exhaustive()
    }
}

impl Unpacker {
    /// Returns the text of a message about the object `id`, of at most `limit` bytes.
    ///
    /// # Errors
    ///
    /// Fails on any doubt. The sender must then send the object whole.
    pub fn unpack(&mut self, id: &str, message: &[u8], limit: usize) -> Result<Vec<u8>, Damaged> {
        let message = Message::read(message).ok_or(Damaged)?;
        let kept = self.0.remove(id);
        let base = kept.as_ref().and_then(Parts::expanded).unwrap_or_default();
        let text = base.followed_by(&message, limit).ok_or(Damaged)?;
        let unchanged = kept.filter(|_| message.spec.is_empty());
        let frames = Parts {
            rest: compress(&text.rest, &[]),
            spec: unchanged.map_or_else(|| compress(&text.spec, &[]), |it| it.spec),
        };
        self.0.insert(id.to_owned(), frames);
        Ok(text.joined(message.at))
    }

    /// Forgets an object that is gone.
    pub fn forget(&mut self, id: &str) {
        self.0.remove(id);
    }
}

/// Returns the text of a message without a base, of at most `limit` bytes.
///
/// # Errors
///
/// Fails on any doubt.
pub fn unpack_alone(message: &[u8], limit: usize) -> Result<Vec<u8>, Damaged> {
    let message = Message::read(message).ok_or(Damaged)?;
    let text = Parts::default().followed_by(&message, limit);
    Ok(text.ok_or(Damaged)?.joined(message.at))
}
