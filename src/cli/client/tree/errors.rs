//! Reports the errors of all applications at once.

use std::fmt::Display;

use muster_ctl::error::CommandError;
use muster_ctl::exit::{INCOMPLETE, USAGE_ERROR};

/// Returns an error with this message, and the exit code of another.
fn like(error: &CommandError, message: String) -> CommandError {
    match error.code() {
        USAGE_ERROR => CommandError::Usage(message),
        INCOMPLETE => CommandError::Incomplete(message),
        _ => CommandError::Refused(message),
    }
}

/// Says which application an error is about.
pub(crate) fn in_folder(folder: impl Display, error: &CommandError) -> CommandError {
    like(error, format!("{folder}: {error}"))
}

/// Returns all values, or else one error with a line for each that differs.
pub(crate) fn all_or_errors<T>(
    results: Vec<Result<T, CommandError>>,
) -> Result<Vec<T>, CommandError> {
    let errors: Vec<_> = results.iter().filter_map(|it| it.as_ref().err()).collect();
    if let [first, _, ..] = errors[..] {
        let mut lines: Vec<_> = errors.iter().map(ToString::to_string).collect();
        lines.dedup();
        return Err(like(first, lines.join("\n")));
    }
    results.into_iter().collect()
}
