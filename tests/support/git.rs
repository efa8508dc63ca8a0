//! Runs the `git` program.

use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Runs Git and returns its output, with replacement characters for bytes that are not text.
pub(crate) fn git(args: &[&str]) -> Result<String> {
    let output = Command::new("git").args(args).output();
    let output = output.context("failed to run git")?;
    ensure!(output.status.success(), "git {args:?}: {output:?}");
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
