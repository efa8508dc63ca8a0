//! Errors from decoding `fieldsV1`.

use serde_json::Value;
use thiserror::Error;

/// Malformed `fieldsV1`.
#[derive(Debug, Error)]
pub enum ParseError {
    /// A key does not start with one character and a colon.
    #[error("path element {0:?} has no prefix")]
    MissingPrefix(String),
    /// `k:` is not followed by a JSON object, or `v:` by a JSON value.
    #[error("invalid path element {0:?}: {1}")]
    InvalidJson(String, #[source] serde_json::Error),
    /// `i:` is not followed by an unsigned integer.
    #[error("invalid index in path element {0:?}")]
    InvalidIndex(String),
    /// A node of the tree is not an object.
    #[error("expected a set of fields, found {0}")]
    NotAnObject(Value),
}
