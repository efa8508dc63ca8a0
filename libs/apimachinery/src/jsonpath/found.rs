//! The results of evaluating a path.

use serde_json::Value;

use super::few::Few;
use crate::go_format::Numeric;

/// A value found by a path.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Found<'a> {
    /// A part of the object.
    Object(&'a Value),
    /// A literal in the path itself.
    Literal(&'a Value),
}

impl<'a> Found<'a> {
    /// The value, wherever it comes from.
    #[inline]
    pub fn value(self) -> &'a Value {
        match self {
            Self::Object(value) | Self::Literal(value) => value,
        }
    }

    /// The value's type under its Go name, as error texts of the reference show it.
    pub fn go_type(self) -> &'static str {
        match (self, self.value()) {
            (_, Value::Null) => "<nil>",
            (_, Value::Bool(_)) => "bool",
            (_, Value::Number(number)) => match (Numeric::from(number), self) {
                (Numeric::Double(_), _) => "float64",
                (Numeric::Integer(_), Self::Object(_)) => "int64",
                (Numeric::Integer(_), Self::Literal(_)) => "int",
            },
            (_, Value::String(_)) => "string",
            (_, Value::Array(_)) => "[]interface {}",
            (_, Value::Object(_)) => "map[string]interface {}",
        }
    }
}

/// The values found by one action.
pub type Matches<'a> = Few<Found<'a>>;
