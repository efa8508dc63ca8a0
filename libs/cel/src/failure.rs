//! Compilation and evaluation errors.

use std::fmt;

use kube_cel::cel::ExecutionError;

use crate::inspect::key_text;

/// Why an expression failed. `||` and `&&` can absorb only [`Failure::Error`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// An error in the expression, worded as in cel-go.
    Error(String),
    /// The cost limit was exceeded.
    TooExpensive,
    /// The caller stopped waiting; see [`muster_watchdog::cancellable`].
    Cancelled,
    /// The named library function panicked.
    Broken(String),
}

impl Failure {
    pub(crate) fn no_such_overload() -> Self {
        Self::Error("no such overload".into())
    }

    pub(crate) fn no_such_key(key: impl fmt::Display) -> Self {
        Self::Error(format!("no such key: {key}"))
    }

    /// Returns whether the evaluation must stop.
    pub fn is_final(&self) -> bool {
        !matches!(self, Self::Error(_))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Error(text) => f.write_str(text),
            Self::TooExpensive => f.write_str("operation cancelled: actual cost limit exceeded"),
            Self::Cancelled => f.write_str("operation interrupted"),
            Self::Broken(function) => write!(f, "internal error in function {function}"),
        }
    }
}

/// Replaces the library's messages, some of which contain entire values.
impl From<ExecutionError> for Failure {
    fn from(error: ExecutionError) -> Self {
        use ExecutionError as E;
        Self::Error(match error {
            E::NoSuchKey(key) => return Self::no_such_key(key),
            E::DivisionByZero(_) => "division by zero".into(),
            E::RemainderByZero(_) => "modulus by zero".into(),
            E::Overflow(..) => "integer overflow".into(),
            E::IndexOutOfBounds(index) => {
                format!("index out of bounds: {}", key_text(&index))
            }
            E::FunctionError { function, message } => format!("{function}: {message}"),
            E::UndeclaredReference(name) => format!("undeclared reference to '{name}'"),
            _ => return Self::no_such_overload(),
        })
    }
}

pub(crate) fn error(what: &str) -> Failure {
    Failure::Error(format!("ERROR: <input>: {what}"))
}
