//! Why an application cannot become a set.

use muster_api::set_options::AnnotationError;

use crate::rollout::{GateError, StrategyError};

/// The most bytes of JSON in the manifests of one set.
pub const MAX_APPLICATION_BYTES: usize = 32 << 20;
/// The most parts of a set, besides its template.
pub const MAX_PARTS: usize = 160;

/// Manifests or flags that cannot be used. A message about an object starts with its place.
#[derive(Debug, thiserror::Error)]
pub enum ApplicationError {
    /// Nothing is left to deliver.
    #[error("the input has only Helm hooks that are left out")]
    Empty,
    /// Two documents describe one object.
    #[error("{0}: the same object is at {1}")]
    Duplicate(String, String),
    /// The object could not be tracked.
    #[error("{0}: metadata.generateName must not be set")]
    GenerateName(String),
    /// One object does not fit into a work.
    #[error("{object}: has {bytes} bytes as JSON, and one object can have {limit}")]
    ObjectTooLarge {
        /// Its place and name.
        object: String,
        /// Its size.
        bytes: usize,
        /// The room in a work.
        limit: usize,
    },
    /// See [`MAX_APPLICATION_BYTES`].
    #[error("the manifests have {0} bytes as JSON, and a set can have {MAX_APPLICATION_BYTES}")]
    TooLarge(usize),
    /// See [`MAX_PARTS`].
    #[error("the manifests need {0} parts, and a set can have {MAX_PARTS}")]
    TooManyParts(usize),
    /// Flags are missing, or do not fit together.
    #[error("{0}")]
    Flags(&'static str),
    /// The Placement that `-l` would write belongs to something else.
    #[error("placement {0} exists and does not belong to this set; use it with --placement {0}")]
    ForeignPlacement(String),
    /// The existing set has an invalid option.
    #[error(transparent)]
    Annotation(#[from] AnnotationError),
    /// The strategy is invalid.
    #[error("rolloutStrategy.{0}")]
    Strategy(#[from] Box<StrategyError>),
    /// A gate is invalid.
    #[error(transparent)]
    Gate(#[from] GateError),
    /// An object could not be converted.
    #[error("failed to encode the set: {0}")]
    Json(#[from] serde_json::Error),
}
