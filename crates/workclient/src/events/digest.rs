//! Cheap digests that detect a change without decoding.

use std::hash::{DefaultHasher, Hash, Hasher};

use serde_json::value::RawValue;

pub(super) fn digest(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    // 0 stands for none.
    hasher.finish().max(1)
}

/// Returns the digest of a raw status, or 0 if there is none.
pub(super) fn status_digest(status: Option<&RawValue>) -> u64 {
    status.map_or(0, |status| digest(status.get()))
}
