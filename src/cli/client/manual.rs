//! `muster man`.

use std::path::Path;
use std::process::ExitCode;

use clap::Command;
use clap_mangen::Man;

use muster_ctl::exit::{FAILED, fail};
use muster_ctl::output::show;

/// Prints the main man page, or writes one page per command to `dir`.
pub(super) fn man(command: Command, dir: Option<&Path>) -> ExitCode {
    if let Some(dir) = dir {
        return match clap_mangen::generate_to(command, dir) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(
                FAILED,
                &format!("failed to write pages to {}: {error}", dir.display()),
            ),
        };
    }
    let mut page = Vec::new();
    match Man::new(command).render(&mut page) {
        Ok(()) => show(page),
        Err(error) => fail(FAILED, &format!("failed to render the man page: {error}")),
    }
}
