//! One of the two programs, seen from outside.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result};
use muster_testing::free_ports;
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::support::requests::{Kind, Requests};
use crate::tests_support::Cluster;
use crate::tests_support::muster::PROGRAM;

/// Name, value and unit.
pub(super) type Reading = (String, f64, &'static str);

#[derive(Debug)]
pub(super) enum Program {
    Muster,
    Ocm(PathBuf),
    /// OCM without its rate limit.
    Unlimited(PathBuf),
}

impl Program {
    /// Both agents take the same flags.
    pub(super) fn agent(&self, server: &Cluster, cluster: &str) -> Result<Running> {
        let mut line = format!(
            "agent --spoke-cluster-name={cluster} --workload-source-config=FILE --spoke-kubeconfig=FILE {}",
            self.common_flags()
        );
        if matches!(self, Self::Unlimited(_)) {
            line.push_str(" --hub-kube-api-qps=-1");
        }
        self.start(server, &line)
    }

    pub(super) fn hub(&self, server: &Cluster) -> Result<Running> {
        let line = match self {
            Self::Muster => {
                "hub --set=hub.api=kubeconfig --set=hub.kubeconfig=FILE --set=transport.driver=kube"
                    .to_owned()
            }
            Self::Ocm(_) | Self::Unlimited(_) => format!(
                "manager --feature-gates=ManifestWorkReplicaSet=true {}",
                self.common_flags()
            ),
        };
        self.start(server, &line)
    }

    fn start(&self, server: &Cluster, line: &str) -> Result<Running> {
        let (file, home) = (server.kubeconfig().to_string_lossy(), tempfile::tempdir()?);
        let mut command = match self {
            Self::Muster => Command::new(PROGRAM),
            Self::Ocm(path) | Self::Unlimited(path) => Command::new(path),
        };
        let child = command
            .args(line.split(' ').map(|it| it.replace("FILE", &file)))
            .env_clear()
            .envs(["HOME", "TMPDIR"].map(|it| (it, home.path())))
            .env("MUSTER__TELEMETRY__LISTEN", "127.0.0.1:0")
            .stdout(Stdio::null())
            .stderr(fs::File::create(home.path().join("log"))?)
            .kill_on_drop(true)
            .spawn()?;
        Ok(Running { child, _home: home })
    }

    fn common_flags(&self) -> String {
        let [port] = free_ports();
        let rate = match self {
            Self::Muster | Self::Ocm(_) => "",
            Self::Unlimited(_) => " --kube-api-qps=-1",
        };
        format!(
            "--kubeconfig=FILE --namespace=default --disable-leader-election --listen=127.0.0.1:{port}{rate}"
        )
    }
}

pub(super) struct Running {
    child: Child,
    _home: TempDir,
}

impl Running {
    fn read(&self, file: &str) -> Result<String> {
        let id = self.child.id().context("the program has ended")?;
        Ok(fs::read_to_string(format!("/proc/{id}/{file}"))?)
    }

    /// Returns its CPU time, which Linux counts in steps of 10 ms.
    pub(super) fn cpu_millis(&self) -> Result<f64> {
        let stat = self.read("stat")?;
        let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ');
        fields
            .skip(11)
            .take(2)
            .map(|it| Ok(it.parse::<f64>()? * 10.0))
            .sum()
    }

    pub(super) fn resident_mib(&self) -> Result<f64> {
        let status = self.read("status")?;
        let mut words = status.split_whitespace().skip_while(|it| *it != "VmRSS:");
        Ok(words
            .nth(1)
            .context("the program has ended")?
            .parse::<f64>()?
            / 1024.0)
    }

    pub(super) async fn kill(mut self) -> Result<()> {
        Ok(self.child.kill().await?)
    }
}

/// Counts the requests so far, without watches and those for works, which the bench sends too.
pub(super) async fn requests(server: &Cluster) -> Result<f64> {
    let counts = |it: &Kind| it.verb != "WATCH" && !it.resource.starts_with("manifestworks");
    let count = Requests::of_real(&server.client()).await?.count(counts);
    Ok(u32::try_from(count)?.into())
}
