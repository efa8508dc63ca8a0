//! A private systemd.

use std::ffi::OsString;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use super::namespaces;
use super::process::Process;
use super::typed::typed;

/// A systemd that runs as PID 1 in its own namespaces, on a disposable copy of the root file
/// system.
#[derive(Debug)]
pub(crate) struct Systemd {
    process: Process,
    /// Its host PID.
    id: String,
}

/// Its network namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Network {
    /// The host's.
    Machine,
    /// An isolated one.
    Own,
}

impl Systemd {
    /// Starts `program`, with what `dir/files` holds in its root.
    ///
    /// # Errors
    /// `Unsupported` where no namespaces can be made.
    pub(crate) async fn start(program: &Path, dir: &Path, network: Network) -> Result<Self> {
        namespaces::can_be_made().await?;
        std::fs::create_dir(dir.join("root"))?;
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/support/systemd.sh");
        let mut args: Vec<OsString> = vec![program.into(), dir.into()];
        if network == Network::Own {
            args.push("--net".into());
        }
        let log = dir.join("systemd.log");
        let ready = || async {
            let id = newest_child(dir)?;
            let state = enter(&id, "systemctl is-system-running").await?;
            ensure!(state.trim() == "running", "it is {state}");
            Ok(id)
        };
        let (process, id) = Process::start("systemd", &script, &args, &log, ready).await?;
        Ok(Self { process, id })
    }

    /// Runs lines in a shell as root and returns what they print. Each has to succeed.
    pub(crate) async fn run(&self, script: &str) -> Result<String> {
        enter(&self.id, script).await
    }

    /// Stops it.
    pub(crate) async fn stop(self) -> Result<()> {
        self.process.kill().await
    }
}

/// The process that `unshare` made in the namespaces; its waiting parent is older.
fn newest_child(dir: &Path) -> Result<String> {
    let outside = std::fs::read_to_string(dir.join("outside"))?;
    let outside = outside.trim();
    let children = std::fs::read_to_string(format!("/proc/{outside}/task/{outside}/children"))?;
    let newest = children.split_whitespace().last();
    Ok(newest.context("no process yet")?.to_owned())
}

async fn enter(id: &str, script: &str) -> Result<String> {
    let mut command = Command::new("nsenter");
    command
        .args(["--target", id, "--all", "--", "env", "-i", "HOME=/root"])
        .arg("PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
        .args(["bash", "-euo", "pipefail", "-c", script]);
    typed(&mut command, script).await
}
