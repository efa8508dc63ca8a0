//! What can be wrong with keys.

/// The most keys in a file.
pub(super) const MAX_KEYS: usize = 64;

/// Keys are invalid, or do not fit the data. No message contains a key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// This line is not a key.
    #[error("line {0}: expected 32 bytes in base64 or hex, or the word none")]
    Line(usize),
    /// There is no key, or there are too many.
    #[error("expected 1 to {MAX_KEYS} keys, one on each line")]
    Count,
    /// The data needs the key with this ID.
    #[error(
        "it is encrypted with the key {0:016x}, which is not in encryption.key_file or --key-file"
    )]
    Missing(u64),
    /// The data has changed since it was encrypted.
    #[error("encrypted data is damaged")]
    Damaged,
}
