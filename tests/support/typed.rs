//! Runs commands that must succeed.

use std::process::Stdio;

use anyhow::{Result, ensure};
use tokio::process::Command;

/// Runs a command without input and returns its output. `line` identifies it in an error.
pub(crate) async fn typed(command: &mut Command, line: &str) -> Result<String> {
    let output = command
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .output()
        .await?;
    let stdout = String::from_utf8(output.stdout)?;
    ensure!(
        output.status.success(),
        "{line}\nended with {:?}\n{stdout}{}",
        output.status.code(),
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(stdout)
}
