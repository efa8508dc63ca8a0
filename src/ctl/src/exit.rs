//! Exit codes for scripts.
//!
//! | Exit code | Meaning |
//! |---|---|
//! | 0 | success; `demo --once`, `rollout status`: all clusters are done; `status`: no failures |
//! | 1 | runtime failure |
//! | 2 | invalid arguments or settings |
//! | 3 | `demo --once`: timeout; `rollout status`: timeout or failure; `status`, `check`: something failed |
//!
//! `diff` follows `kubectl diff` instead: 1 if there are differences, 2 on any error.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::process::ExitCode;

use crate::print;

/// A runtime failure.
pub const FAILED: u8 = 1;
/// Invalid arguments or settings.
pub const USAGE_ERROR: u8 = 2;
/// The rollout did not finish in time, or something failed on a cluster.
pub const INCOMPLETE: u8 = 3;

/// Prints `error` and returns `code` as an exit code.
pub fn fail(code: u8, error: &dyn Display) -> ExitCode {
    print::note(error);
    ExitCode::from(code)
}

/// Returns whether the reader closed the pipe.
fn is_closed(error: &io::Error) -> bool {
    error.kind() == ErrorKind::BrokenPipe
}

/// Returns the exit code for an output error.
pub fn print_failed(error: &io::Error) -> ExitCode {
    if is_closed(error) {
        return ExitCode::SUCCESS;
    }
    print::note(format_args!("failed to print: {error}"));
    ExitCode::from(FAILED)
}

/// Works like [`print_failed`], but never returns 0, which would claim that an unfinished rollout
/// succeeded.
pub fn print_unfinished(error: &io::Error) -> ExitCode {
    if is_closed(error) {
        ExitCode::from(INCOMPLETE)
    } else {
        print_failed(error)
    }
}
