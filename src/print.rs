//! Printing for people and scripts, who may stop reading before the end, as `head` does.
//!
//! The macros of the standard library panic then, and are refused by the linter in this crate. Whoever
//! prints through here gets an error instead; [`failed`] makes the exit code of it: a closed pipe is
//! not a failure, and nothing is said about it.

use std::fmt::Display;
use std::io::{self, ErrorKind, Write as _};
use std::process::ExitCode;

use crate::exit::{FAILED, NOT_THERE};

/// Prints a line to standard output.
pub(crate) fn line(text: impl Display) -> io::Result<()> {
    writeln!(io::stdout(), "{text}")
}

/// Writes bytes to standard output.
pub(crate) fn bytes(bytes: impl AsRef<[u8]>) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(bytes.as_ref())?;
    out.flush()
}

/// Prints a line to standard error with the name of the program in front. Nobody can be told if that
/// fails.
pub(crate) fn note(text: impl Display) {
    let _ = writeln!(io::stderr(), "muster: {}", escaped(text));
}

/// Escapes control characters other than newline and tab, so that text from a cluster cannot control
/// the terminal. The escapes are those of JSON, so a document keeps its meaning.
pub(crate) fn escaped(text: impl Display) -> String {
    use std::fmt::Write as _;

    let mut out = String::new();
    for character in text.to_string().chars() {
        if character.is_control() && !matches!(character, '\n' | '\t') {
            let _ = write!(out, "\\u{:04x}", u32::from(character));
        } else {
            out.push(character);
        }
    }
    out
}

/// Whether nobody reads any more.
pub(crate) fn is_closed(error: &io::Error) -> bool {
    error.kind() == ErrorKind::BrokenPipe
}

/// Ends a command whose output could not be printed.
pub(crate) fn failed(error: &io::Error) -> ExitCode {
    if is_closed(error) {
        return ExitCode::SUCCESS;
    }
    note(format_args!("failed to print: {error}"));
    ExitCode::from(FAILED)
}

/// Like [`failed`], for a command whose exit code 0 would claim that an unfinished rollout succeeded.
pub(crate) fn unfinished(error: &io::Error) -> ExitCode {
    if is_closed(error) {
        ExitCode::from(NOT_THERE)
    } else {
        failed(error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(escaped("\x1b[2J\r\u{9b}"), r"\u001b[2J\u000d\u009b");
        assert_eq!(escaped("└─ a\n\tb"), "└─ a\n\tb");
    }
}
