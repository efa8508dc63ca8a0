//! The hashes by which hub and agent name a value.

use std::hash::Hasher;

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;

/// Room for the JSON of a typical manifest.
const TYPICAL_BYTES: usize = 2 << 10;
/// Ends a text in the input of a digest. No UTF-8 text has this byte.
const END_OF_TEXT: u8 = 0xff;

/// Returns a hash that is equal only for equal values, ignoring key order.
///
/// # Panics
///
/// Panics if the value has a map whose keys are not strings.
pub fn value_hash(value: &impl Serialize) -> [u8; 32] {
    // serde_json keeps map keys sorted. Hashing its many small writes one by one is slower.
    let mut json = Vec::with_capacity(TYPICAL_BYTES);
    serde_json::to_writer(&mut json, value).expect("a JSON value serializes");
    sha256(&json)
}

/// A short hash, for annotations. Its 48 bits tell the objects and versions of one work apart.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Digest(String);

impl Digest {
    /// Hashes a value, ignoring key order.
    pub fn of(value: &impl Serialize) -> Self {
        Self(hex::encode(&value_hash(value)[..6]))
    }
}

/// Hashes bytes.
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hash = [0; 32];
    hash.copy_from_slice(digest(&SHA256, bytes).as_ref());
    hash
}

/// Adds a text to the input of a digest.
pub fn write_text(hasher: &mut SipHasher13, text: &str) {
    hasher.write(text.as_bytes());
    hasher.write_u8(END_OF_TEXT);
}

/// Returns a cheap digest, which is never 0. It goes into `specdigest`, outlines and the names of
/// stored works, so it must not change.
pub fn text_digest(text: &str) -> u64 {
    let mut hasher = SipHasher13::new();
    write_text(&mut hasher, text);
    hasher.finish().max(1)
}
