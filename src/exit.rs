//! Exit codes, for scripts.
//!
//! | Exit code | Meaning |
//! |---|---|
//! | 0 | done; for `demo --once` and `rollout status`: every cluster got there; for `status`: nothing has failed |
//! | 1 | something failed while running |
//! | 2 | the command line or the settings are wrong |
//! | 3 | `demo --once`: not every cluster got there in time; `rollout status`: the same, or the rollout failed; `status`: something has failed |

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::process::ExitCode;

use crate::print;

/// Something failed while running.
pub const FAILED: u8 = 1;
/// The command line or the settings are wrong.
pub const MISUSED: u8 = 2;
/// Not every cluster got there, or not in time, or something on one has failed.
pub const NOT_THERE: u8 = 3;

/// Prints what went wrong and gives the exit code for it.
pub(crate) fn fail(code: u8, error: &dyn Display) -> ExitCode {
    print::note(error);
    ExitCode::from(code)
}

/// Whether the reader closed the pipe.
fn is_closed(error: &io::Error) -> bool {
    error.kind() == ErrorKind::BrokenPipe
}

/// Ends a command whose output could not be printed.
pub(crate) fn print_failed(error: &io::Error) -> ExitCode {
    if is_closed(error) {
        return ExitCode::SUCCESS;
    }
    print::note(format_args!("failed to print: {error}"));
    ExitCode::from(FAILED)
}

/// Like [`print_failed`], for a command whose exit code 0 would claim that an unfinished rollout succeeded.
pub(crate) fn print_unfinished(error: &io::Error) -> ExitCode {
    if is_closed(error) {
        ExitCode::from(NOT_THERE)
    } else {
        print_failed(error)
    }
}
