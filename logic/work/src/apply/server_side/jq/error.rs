//! Errors of jq path expressions.

use thiserror::Error;

/// A failure to compile or run a jq expression.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum JqError {
    /// The expression is not valid jq.
    #[error("failed to parse jq expression: {0}")]
    Syntax(String),
    /// A name is unknown or not available here.
    #[error("failed to compile jq expression: {0} is not defined")]
    Undefined(String),
    /// The expression uses a jq feature that is not allowed here.
    #[error("failed to compile jq expression: {0} cannot be used to name fields")]
    Refused(&'static str),
    /// The expression exceeds 1,024 bytes, 100 tokens or 32 nested brackets.
    #[error("failed to parse jq expression: it is too long or nests too deep")]
    TooLong,
    /// A runtime error, such as iterating over null or indexing a string.
    #[error("failed to execute jq expression: {0}")]
    Failed(String),
    /// The step budget ran out. The message is from upstream, which uses a timeout instead.
    #[error("jq expression timed out after 1s")]
    TimedOut,
    /// The expression selects the whole object.
    #[error("jq expression result is not a valid object")]
    NotAnObject,
}
