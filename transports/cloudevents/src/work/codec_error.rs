//! Errors of the work codec.

use super::validation::ManifestsError;
use crate::{DataType, ExtensionError, SubResource, TypeError};

/// Maximum size of the metadata in an event, which is the maximum length of an MQTT string.
pub const MAX_METADATA_BYTES: usize = 65_535;

/// A work cannot be encoded or decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The event type is invalid.
    #[error(transparent)]
    Type(#[from] TypeError),
    /// The data type is not a work type.
    #[error("unsupported cloudevents data type {0}")]
    DataType(DataType),
    /// A spec was found instead of a status, or the reverse.
    #[error("unsupported subresource {0}")]
    SubResource(SubResource),
    /// An extension is missing or malformed.
    #[error(transparent)]
    Extension(#[from] ExtensionError),
    /// A part of the event cannot be parsed.
    #[error("failed to read {part} of the event: {error}")]
    Malformed {
        /// The extension name, or `data`.
        part: &'static str,
        /// The cause.
        error: String,
    },
    /// The metadata is too large for an event.
    #[error("the metadata is {bytes} bytes, over the event limit of {MAX_METADATA_BYTES}{longest}")]
    Metadata {
        /// Its size as JSON.
        bytes: usize,
        /// A message suffix that names the largest annotation or label.
        longest: String,
    },
    /// The manifests are invalid.
    #[error(transparent)]
    Manifests(ManifestsError),
    /// A work on an agent has no source label.
    #[error("failed to find originalsource from the work {0}")]
    NoSource(String),
    /// The `manifest` form requires exactly one manifest.
    #[error("the work {uid} has {count} manifests, but a manifest event carries exactly one")]
    ManifestCount {
        /// The UID of the work.
        uid: String,
        /// The number of manifests.
        count: usize,
    },
}

impl CodecError {
    pub(super) fn malformed(part: &'static str, error: impl std::fmt::Display) -> Self {
        let error = error.to_string();
        Self::Malformed { part, error }
    }
}
