//! Errors of jq path expressions.

use thiserror::Error;

/// Why a jq expression cannot be used, or failed on an object.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum JqError {
    /// No jq.
    #[error("failed to parse jq expression: {0}")]
    Syntax(String),
    /// A name that means nothing, or nothing here.
    #[error("failed to compile jq expression: {0} is not defined")]
    Undefined(String),
    /// Something that jq has and path expressions here do not.
    #[error("failed to compile jq expression: {0} cannot be used to name fields")]
    Refused(&'static str),
    /// An expression beyond 1,024 bytes, 100 tokens or 32 nested brackets.
    #[error("failed to parse jq expression: it is too long or nests too deep")]
    TooLong,
    /// An error while it ran: null cannot be iterated, a text has no keys …
    #[error("failed to execute jq expression: {0}")]
    Failed(String),
    /// It used up its steps. The text is upstream's, which has a clock instead.
    #[error("jq expression timed out after 1s")]
    TimedOut,
    /// Without the field nothing would be left.
    #[error("jq expression result is not a valid object")]
    NotAnObject,
}
