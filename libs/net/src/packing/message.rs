//! The layout of a packed message.

use ring::digest::{Context, SHA256};

/// The SHA-256 of a spec.
pub type Digest = [u8; 32];
/// The start of a SHA-256 over the digest of the spec, its place and the rest.
pub(super) type Guard = [u8; 16];

/// A message is damaged, is too large, or was made for a text that the receiver does not have.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("a packed message is damaged, too large, or made for another base")]
#[non_exhaustive]
pub struct Damaged;

/// On the wire: the guard, `at` and the length of `rest` as 32 bits in network order, both frames.
pub(super) struct Message<'a> {
    pub(super) guard: Guard,
    /// The offset in the rest at which the spec belongs.
    pub(super) at: usize,
    /// The frame of the text without its spec.
    pub(super) rest: &'a [u8],
    /// The frame of the spec, or nothing if it is that of the base.
    pub(super) spec: &'a [u8],
}

impl<'a> Message<'a> {
    pub(super) fn write(&self) -> Vec<u8> {
        let number = |it: usize| u32::try_from(it).unwrap_or(u32::MAX).to_be_bytes();
        let (at, length) = (number(self.at), number(self.rest.len()));
        [&self.guard[..], &at, &length, self.rest, self.spec].concat()
    }

    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        let number = |it: &[u8; 4]| usize::try_from(u32::from_be_bytes(*it)).ok();
        let (guard, bytes) = bytes.split_first_chunk()?;
        let (at, bytes) = bytes.split_first_chunk()?;
        let (length, frames) = bytes.split_first_chunk()?;
        let (rest, spec) = frames.split_at_checked(number(length)?)?;
        Some(Self {
            guard: *guard,
            at: number(at)?,
            rest,
            spec,
        })
    }
}

fn sha256<const N: usize>(pieces: &[&[u8]]) -> [u8; N] {
    let mut context = Context::new(&SHA256);
    for piece in pieces {
        context.update(piece);
    }
    let digest = context.finish();
    std::array::from_fn(|at| digest.as_ref()[at])
}

pub(super) fn digest(spec: &[u8]) -> Digest {
    sha256(&[spec])
}

pub(super) fn guard(spec: &Digest, at: usize, rest: &[u8]) -> Guard {
    sha256(&[spec, &(at as u64).to_be_bytes(), rest])
}
