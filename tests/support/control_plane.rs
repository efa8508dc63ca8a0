//! A real control plane with its controllers and scheduler, on loopback.

use std::ffi::OsString;
use std::path::Path;

use anyhow::Result;
use serde_json::Value;

use super::api_server::{Flavor, RealApiServer};
use super::cluster::Cluster;
use super::definitions::install_definitions;
use super::etcd::Etcd;
use super::kubelet::Kubelet;
use super::parts::{Part, Parts};
use super::process::Process;

/// Runs until it is dropped.
#[derive(Debug)]
pub(crate) struct ControlPlane {
    _kubelet: Kubelet,
    programs: [Process; 2],
    api_server: RealApiServer,
    etcd: Etcd,
}

impl ControlPlane {
    /// Starts one with its files in `dir`, and waits until the controllers work.
    pub(super) async fn start(parts: &Parts, dir: &Path) -> Result<Self> {
        let bin = parts.path(Part::ControlPlane)?;
        // The controllers need a server of their own version.
        let parts = &parts
            .with(Part::Etcd, bin.join("etcd"))
            .with(Part::KubeApiServer, bin.join("kube-apiserver"));
        std::fs::create_dir_all(dir)?;
        let etcd = Etcd::start(parts, dir).await?;
        let api_server = RealApiServer::start(parts, dir, &etcd, "api", Flavor::Controlled).await?;
        let cluster = api_server.cluster();
        // The garbage collector looks for new kinds only every 30 s.
        install_definitions(cluster).await?;
        let kubelet = Kubelet::start(cluster.client()).await?;

        let start = |name: &'static str, flags: Vec<String>, path: &'static str| async move {
            let common = [
                format!("--kubeconfig={}", cluster.kubeconfig().display()),
                "--leader-elect=false".to_owned(),
                "--secure-port=0".to_owned(),
            ];
            let args: Vec<OsString> = common.into_iter().chain(flags).map(Into::into).collect();
            let (program, log) = (bin.join(name), dir.join(format!("{name}.log")));
            let ready = || async { cluster.rest().get(path).await?.ok() };
            anyhow::Ok(Process::start(name, &program, &args, &log, ready).await?.0)
        };
        let files = dir.join("api");
        let files = files.display();
        let flags = vec![
            // The node sends no heartbeats.
            "--controllers=*,-node-lifecycle-controller".to_owned(),
            format!("--service-account-private-key-file={files}/service-account.key"),
            format!("--root-ca-file={files}/certs/apiserver.crt"),
            "--kube-api-qps=200".to_owned(),
            "--kube-api-burst=400".to_owned(),
        ];
        let account = "/api/v1/namespaces/default/serviceaccounts/default";
        let programs = tokio::try_join!(
            start("kube-controller-manager", flags, account),
            start("kube-scheduler", Vec::new(), account),
        )?;
        Ok(Self {
            _kubelet: kubelet,
            programs: programs.into(),
            api_server,
            etcd,
        })
    }

    /// The cluster that it serves.
    pub(crate) fn cluster(&self) -> &Cluster {
        self.api_server.cluster()
    }

    /// Returns the entries of the audit log, which has the writes of service accounts.
    pub(super) fn writes(&self) -> Result<Vec<Value>> {
        self.api_server.asked()
    }

    /// Stops it, and waits until it is gone.
    pub(super) async fn stop(self) -> Result<()> {
        for program in self.programs {
            program.kill().await?;
        }
        self.api_server.stop().await?;
        self.etcd.stop().await
    }
}
