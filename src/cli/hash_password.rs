//! `muster hash-password`.

use std::process::ExitCode;

use muster_ctl::exit::{FAILED, USAGE_ERROR, fail};
use muster_ctl::output::show;

/// Hashes the first line of standard input, so that a terminal and a file give the same password.
pub(super) fn run() -> ExitCode {
    let mut line = String::new();
    if let Err(error) = std::io::stdin().read_line(&mut line) {
        return fail(FAILED, &error);
    }
    let password = line.trim_end_matches(['\n', '\r']);
    if password.is_empty() {
        return fail(USAGE_ERROR, &NoPassword);
    }
    show(format!("{}\n", muster_broker::hash_password(password)))
}

#[derive(Debug, thiserror::Error)]
#[error("no password on standard input")]
struct NoPassword;
