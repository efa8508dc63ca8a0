//! The CEL expressions of condition rules and health rules.

use muster_cel::{Environment, Failure, Program};

/// Maximum length of an expression, in characters.
const MAX_EXPRESSION_CHARACTERS: usize = 16 << 10;

/// Variables and functions available to a rule.
pub(crate) const RULE_ENVIRONMENT: Environment = Environment {
    variables: &["object"],
    functions: &["hasConditions"],
    max_characters: MAX_EXPRESSION_CHARACTERS,
};

/// Compiles an expression over `object`, to see whether it can be.
pub(crate) fn check_expression(source: &str) -> Result<(), Failure> {
    Program::compile(source, &RULE_ENVIRONMENT).map(drop)
}
