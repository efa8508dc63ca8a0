//! The variables and functions that an expression may use.

/// The names that expressions can refer to.
#[derive(Debug, Clone, Copy)]
pub struct Environment {
    /// The variables, in the order of their values.
    pub variables: &'static [&'static str],
    /// Functions beyond those that all environments have: `hasConditions`, `sets.contains`,
    /// `sets.equivalent`, `sets.intersects`, and those of the evaluation's [`Host`](crate::Host).
    pub functions: &'static [&'static str],
    /// Maximum length of an expression, in characters.
    pub max_characters: usize,
}
