//! Whether this machine lets a story have namespaces of its own.

use std::os::unix::fs::MetadataExt as _;
use std::process::Stdio;

use anyhow::Result;
use tokio::process::Command;

use super::own_process::Unsupported;

/// Checks that Linux namespaces can be created.
///
/// # Errors
/// [`Unsupported`]: we are not root, or root of a container without privileges.
pub(crate) async fn can_be_made() -> Result<()> {
    if std::fs::metadata("/proc/self")?.uid() != 0 {
        return Err(Unsupported("this needs root").into());
    }
    let tried = Command::new("unshare")
        .args(["--mount", "--mount-proc", "--net", "--pid"])
        .args(["--fork", "true"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .await;
    if !tried.is_ok_and(|status| status.success()) {
        return Err(Unsupported("no namespaces can be made here, as in a plain container").into());
    }
    Ok(())
}
