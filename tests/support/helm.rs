//! The real Helm, against one cluster.

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Result, ensure};
use tokio::process::Command;

use super::cluster::{Cluster, unique_name};
use super::muster::Ended;
use super::parts::Part;
use super::world::Servers;

/// Has a home folder of its own.
pub(crate) struct Helm {
    program: PathBuf,
    home: PathBuf,
    kubeconfig: PathBuf,
}

impl Helm {
    pub(crate) fn new(servers: &Servers, cluster: &Cluster) -> Result<Self> {
        Ok(Self {
            program: servers.part(Part::Helm)?,
            home: servers.new_dir(&unique_name("helm"))?,
            kubeconfig: cluster.kubeconfig().to_owned(),
        })
    }

    /// Writes a chart with one template, and returns its folder.
    pub(crate) fn chart(&self, template: &str) -> Result<String> {
        let name = unique_name("chart");
        let dir = self.home.join(&name);
        std::fs::create_dir_all(dir.join("templates"))?;
        let about = "{apiVersion: v2, name: app, version: 1.0.0}";
        std::fs::write(dir.join("Chart.yaml"), about)?;
        std::fs::write(dir.join("templates/all.yaml"), template)?;
        Ok(format!("./{name}"))
    }

    /// Runs it with the words of `line`.
    pub(crate) async fn run(&self, line: &str) -> Result<Ended> {
        let output = Command::new(&self.program)
            .args(line.split_whitespace())
            .current_dir(&self.home)
            .env("HOME", &self.home)
            .env("KUBECONFIG", &self.kubeconfig)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output();
        let output = output.await?;
        Ok(Ended {
            code: output.status.code(),
            stdout: String::from_utf8(output.stdout)?,
            stderr: String::from_utf8(output.stderr)?,
        })
    }

    /// Like [`Self::run`], but it must succeed. Returns its standard output.
    pub(crate) async fn succeeds(&self, line: &str) -> Result<String> {
        let ended = self.run(line).await?;
        ensure!(ended.code == Some(0), "helm {line}: {ended:#?}");
        Ok(ended.stdout)
    }
}
