//! The syntax tree of a path.

use serde_json::Value;

/// One part of a template: literal text between actions, or an action in braces.
#[derive(Debug, Clone)]
pub(super) enum Part {
    /// Text outside braces. Always a [`Value::String`].
    Text(Value),
    /// What stands in one pair of braces.
    Action(Vec<Step>),
}

/// What an action does with the values found so far.
#[derive(Debug, Clone)]
pub(super) enum Step {
    /// Replaces everything found so far by one text.
    Text(Value),
    /// Replaces each value by a number or a truth value.
    Constant(Value),
    Field(String),
    /// `['key']`: what the reference makes of it, or else the entry of just that key.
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
    /// A bare word that means nothing: an error when it is reached, not before.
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
