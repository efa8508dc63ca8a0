//! Errors of the work codec.

use super::validation::ManifestsError;
use crate::{DataType, ExtensionError, SubResource, TypeError};

/// Longest metadata in an event: over MQTT they are one string, and that is the longest there is.
pub const MOST_METADATA_BYTES: usize = 65_535;

/// An event is not, or cannot be made, what it should be.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// It does not say what it is.
    #[error(transparent)]
    Type(#[from] TypeError),
    /// It is of something else than works.
    #[error("unsupported cloudevents data type {0}")]
    DataType(DataType),
    /// It is of the other half.
    #[error("unsupported subresource {0}")]
    SubResource(SubResource),
    /// An extension is not as it has to be.
    #[error(transparent)]
    Extension(#[from] ExtensionError),
    /// A part of it cannot be read.
    #[error("failed to read {part} of the event: {error}")]
    Malformed {
        /// Which part.
        part: &'static str,
        /// What is wrong.
        error: String,
    },
    /// Its metadata are too long for an event.
    #[error("the metadata have {bytes} bytes, and an event takes {MOST_METADATA_BYTES}{longest}")]
    Metadata {
        /// Their size as JSON.
        bytes: usize,
        /// What of them is longest.
        longest: String,
    },
    /// The manifests cannot be applied by anybody. The text is sdk-go's.
    #[error(transparent)]
    Manifests(ManifestsError),
    /// A work on an agent that came from nowhere.
    #[error("failed to find originalsource from the work {0}")]
    NoSource(String),
    /// The form of the design text for one manifest cannot carry another number.
    #[error("the work {uid} has {count} manifests, and a manifest event carries one")]
    NotOne {
        /// The work.
        uid: String,
        /// Its manifests.
        count: usize,
    },
}

impl CodecError {
    pub(super) fn malformed(part: &'static str, error: impl std::fmt::Display) -> Self {
        let error = error.to_string();
        Self::Malformed { part, error }
    }
}
