//! Makes large specs and statuses small, between muster's hub and muster's clients. See ADR 0046.
//!
//! A [`Packer`] turns a text into a message, and an [`Unpacker`] turns it back. A message has a
//! digest and two zstd frames, one for the spec and one for the rest. If the receiver has the earlier
//! text, each frame is only the difference from it.

mod frame;
pub mod line;
mod message;
mod packer;
mod recent;
#[cfg(test)]
mod tests;
mod unpacker;

use std::io::{self, Read, Write};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;

pub use message::{Damaged, Digest};
pub use packer::{Packer, Pieces, pack_alone};
pub use unpacker::{Unpacker, unpack_alone};

/// The header of a request whose client reads packed messages. Its value names a [`Mode`].
pub const HEADER: &str = "muster-packing";
/// The header of a request whose client reads the outline of a shared spec in place of that spec.
pub const OUTLINE_HEADER: &str = "muster-outline";
/// Smaller texts travel as they are, because a compressor takes longer to set up than they to send.
pub const MIN_BYTES: usize = 4 << 10;
/// The content type of a `PUT` that only renews a Lease. Its body is the time, as a JSON string.
pub const RENEWAL: &str = "application/vnd.muster.renewal";

/// What a client asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Mode {
    /// It has the earlier text of each object that it has received.
    Differences,
    /// It has lost the earlier text of an object.
    Whole,
}

impl Mode {
    /// Returns the value of [`HEADER`], which begins with the version of the format.
    pub const fn value(self) -> &'static str {
        match self {
            Self::Differences => "1",
            Self::Whole => "1-whole",
        }
    }

    /// Reads the value of [`HEADER`].
    pub fn of(value: &[u8]) -> Option<Self> {
        let mut all = [Self::Differences, Self::Whole].into_iter();
        all.find(|it| it.value().as_bytes() == value)
    }
}

/// Compresses the body of a request.
pub fn gzip(text: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::new(3));
    let written = encoder.write_all(text);
    (written.and_then(|()| encoder.finish())).expect("a vector takes every write")
}

/// Expands a body, up to one byte more than `limit`.
///
/// # Errors
///
/// Fails if it is damaged.
pub fn gunzip(bytes: &[u8], limit: usize) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    (GzDecoder::new(bytes).take(limit as u64 + 1)).read_to_end(&mut text)?;
    Ok(text)
}
