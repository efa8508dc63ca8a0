//! The hashes by which hub and agent name a value.

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

/// Room for the JSON of a typical manifest.
const TYPICAL_BYTES: usize = 2 << 10;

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
