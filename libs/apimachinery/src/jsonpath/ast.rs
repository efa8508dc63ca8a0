//! The syntax tree of a path.

use serde_json::Value;

/// One part of a template: literal text between actions, or an action in braces.
#[derive(Debug, Clone)]
pub(super) enum Part {
    /// Text outside braces. Always a [`Value::String`].
    Text(Value),
    /// The steps in one pair of braces.
    Action(Vec<Step>),
}

/// An operation on the values found so far.
#[derive(Debug, Clone)]
pub(super) enum Step {
    /// Replaces everything found so far by one text.
    Text(Value),
    /// Replaces each value by a number or a boolean.
    Constant(Value),
    Field(String),
    /// `['key']`: evaluated as upstream does, falling back to the literal key.
    Quoted {
        key: String,
        steps: Vec<Self>,
    },
    Wildcard,
    Recursive,
    Slice(Slice),
    Filter {
        left: Vec<Self>,
        operator: Operator,
        right: Vec<Self>,
    },
    Exists(Vec<Self>),
    Union(Vec<Vec<Self>>),
    Range,
    End,
    /// An unknown identifier. It fails only when it is evaluated.
    Unknown(String),
}

/// `[start:end:step]`, or `[start]` as the slice of one element.
#[derive(Debug, Clone, Copy)]
pub(super) struct Slice {
    pub(super) start: Option<i64>,
    pub(super) end: Option<i64>,
    pub(super) step: Option<i64>,
    /// Only one index was written, so that an end of 0 means the end of the list.
    pub(super) single: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    /// Accepted by the grammar, refused when two values are to be compared.
    Unknown(String),
}
