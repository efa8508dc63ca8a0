//! Errors that affect a single feedback value.

use muster_apimachinery::jsonpath::{EvalError, ParseError};
use thiserror::Error;

/// The reason a value cannot be reported. Messages that upstream also has use its wording.
#[derive(Debug, Clone, Error)]
pub(super) enum ValueError {
    #[error("failed to parse json path {path} of {name} with error: {source}")]
    InvalidPath {
        name: String,
        path: String,
        source: ParseError,
    },
    #[error("version set in the path {name} is not matched for the related resource")]
    VersionMismatch { name: String },
    #[error("failed to find value for {name} with error: {source}")]
    Evaluation { name: String, source: EvalError },
    #[error("the value for {name} would expose Secret data")]
    ExposesSecret { name: String },
    #[error("the value name {name} is used more than once")]
    DuplicateName { name: String },
    #[error(
        "the value for {name} is {found}, but only a string, a boolean or a 64-bit integer can \
         be reported without the feature gate RawFeedbackJsonString"
    )]
    UnsupportedType { name: String, found: &'static str },
    #[error("the value for {name} is omitted: a manifest's values are limited to {limit} bytes")]
    TotalSizeExceeded { name: String, limit: usize },
    #[error(
        "the length of returned json raw string for name {name} is larger than the maximum \
         length {limit}"
    )]
    RawJsonTooLong { name: String, limit: usize },
    #[error("the value for {name} contains a number too large to report exactly")]
    PrecisionLost { name: String },
}
