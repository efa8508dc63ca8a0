//! Output that tolerates a reader closing the pipe early, as `head` does.
//!
//! The standard macros panic on a closed pipe, so the linter rejects them in this crate. These
//! functions return an error instead, which `exit::print_failed` turns into an exit code.

use std::fmt::Display;
use std::io::{self, Write as _};

/// Prints a line to standard output.
pub fn line(text: impl Display) -> io::Result<()> {
    writeln!(io::stdout(), "{text}")
}

/// Writes bytes to standard output.
pub fn bytes(bytes: impl AsRef<[u8]>) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(bytes.as_ref())?;
    out.flush()
}

/// Prints a line to standard error, prefixed with the program name. Ignores failures, since there
/// is nowhere to report them.
pub fn note(text: impl Display) {
    let _ = writeln!(io::stderr(), "muster: {}", escaped(text));
}

/// Escapes control characters other than newline and tab, so that text from a cluster cannot control
/// the terminal. The escapes are those of JSON, so a document keeps its meaning.
pub fn escaped(text: impl Display) -> String {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        assert_eq!(escaped("\x1b[2J\r\u{9b}"), r"\u001b[2J\u000d\u009b");
        assert_eq!(escaped("└─ a\n\tb"), "└─ a\n\tb");
    }
}
