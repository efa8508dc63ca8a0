//! Wrong clocks for child processes.

use std::path::Path;

use anyhow::Result;
use tokio::process::Command;

/// Returns the variables that move a process's wall clock by `offset`, such as `+1h`.
pub(crate) async fn variables(
    faketime: &Path,
    offset: &str,
) -> Result<[(&'static str, String); 3]> {
    // faketime forks, so killing it would leave its child running. Its library is enough.
    let library = Command::new(faketime)
        .args(["-m", "-f", "+0", "printenv", "LD_PRELOAD"])
        .output()
        .await?;
    Ok([
        (
            "LD_PRELOAD",
            String::from_utf8(library.stdout)?.trim().to_owned(),
        ),
        ("FAKETIME", offset.to_owned()),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
    ])
}
