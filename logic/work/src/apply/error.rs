//! Errors of the `Update` strategy.

use thiserror::Error;

/// A failure to prepare a manifest.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ApplyError {
    /// A Secret has two different values for one key.
    #[error("secret has different values for key {key} in data and stringData")]
    SecretDataConflict {
        /// The key.
        key: String,
    },
}
