//! One etcd for all real API servers of a run, each under its own prefix.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use tokio::net::TcpStream;
use tokio::process::Command;

use super::parts::{Part, Parts};
use super::ports::on_free_ports;
use super::process::Process;

/// A running etcd.
#[derive(Debug)]
pub(crate) struct Etcd {
    process: Process,
    url: String,
    program: PathBuf,
    args: Vec<OsString>,
    dir: PathBuf,
}

impl Etcd {
    /// Starts an empty etcd with its data under `dir`.
    pub(crate) async fn start(parts: &Parts, dir: &Path) -> Result<Self> {
        let program = parts.path(Part::Etcd)?;
        on_free_ports(|[client, peer]| async move {
            let url = format!("http://127.0.0.1:{client}");
            let peer_url = format!("http://127.0.0.1:{peer}");
            let args: Vec<OsString> = vec![
                "--name=tests".into(),
                format!("--data-dir={}", dir.join("etcd").display()).into(),
                format!("--listen-client-urls={url}").into(),
                format!("--advertise-client-urls={url}").into(),
                format!("--listen-peer-urls={peer_url}").into(),
                format!("--initial-advertise-peer-urls={peer_url}").into(),
                format!("--initial-cluster=tests={peer_url}").into(),
                "--unsafe-no-fsync=true".into(),
            ];
            Ok(Self {
                process: spawn(program, &args, dir, &url).await?,
                url,
                program: program.to_owned(),
                args,
                dir: dir.to_owned(),
            })
        })
        .await
    }

    /// The URL of its client port.
    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    /// Copies its data, for [`Self::restore`].
    pub(super) async fn back_up(&mut self) -> Result<()> {
        self.while_stopped("cp -r etcd backup").await
    }

    /// Goes back to the last backup, revision included.
    pub(super) async fn restore(&mut self) -> Result<()> {
        self.while_stopped("rm -r etcd && mv backup etcd").await
    }

    async fn while_stopped(&mut self, script: &str) -> Result<()> {
        self.process.end().await?;
        let mut shell = Command::new("sh");
        let status = shell.args(["-c", script]).current_dir(&self.dir).status();
        ensure!(status.await?.success(), "failed to run {script}");
        self.process = spawn(&self.program, &self.args, &self.dir, &self.url).await?;
        Ok(())
    }

    /// Stops it.
    pub(crate) async fn stop(self) -> Result<()> {
        self.process.kill().await
    }
}

async fn spawn(program: &Path, args: &[OsString], dir: &Path, url: &str) -> Result<Process> {
    let address = url.trim_start_matches("http://");
    let listens = || async move { Ok(TcpStream::connect(address).await.map(drop)?) };
    let log = dir.join("etcd.log");
    Ok(Process::start("etcd", program, args, &log, listens)
        .await?
        .0)
}
