//! Errors of the `Update` strategy.

use thiserror::Error;

/// Why a manifest cannot be made ready to be applied.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ApplyError {
    /// A Secret that gives one key two values.
    #[error("secret has different values for key {key} in data and stringData")]
    SecretDataConflict {
        /// The key.
        key: String,
    },
}
