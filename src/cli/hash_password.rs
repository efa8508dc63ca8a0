//! `muster hash-password`.

use std::process::ExitCode;

use super::output::show;
use crate::exit::{FAILED, MISUSED, fail};

/// Reads one line, so that it is the same from a terminal and from a file.
pub(super) fn run() -> ExitCode {
    let mut line = String::new();
    if let Err(error) = std::io::stdin().read_line(&mut line) {
        return fail(FAILED, &error);
    }
    let password = line.trim_end_matches(['\n', '\r']);
    if password.is_empty() {
        return fail(MISUSED, &NoPassword);
    }
    show(format!("{}\n", muster_broker::hash_password(password)))
}

#[derive(Debug, thiserror::Error)]
#[error("no password on standard input")]
struct NoPassword;
