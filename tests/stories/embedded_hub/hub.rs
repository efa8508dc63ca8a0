//! An embedded hub in its own process.

use std::path::Path;

use anyhow::{Result, ensure};
use kube::Client;
use serde_json::Value;

use crate::support::live::LIMIT;
use crate::support::muster::hub_kubeconfig;
use crate::support::own_process::OwnProcess;
use crate::support::parts::Parts;
use crate::support::{Cluster, Rest, config_without_retries, eventually};

pub(super) const MAPS: &str = "/api/v1/namespaces/default/configmaps";

pub(super) struct Hub {
    pub(super) process: OwnProcess,
    pub(super) cluster: Cluster,
}

pub(super) fn flags(dir: &Path) -> [String; 2] {
    [
        format!("--set=hub.data_dir={}", dir.display()),
        "--set=hub.listen=127.0.0.1:0".to_owned(),
    ]
}

impl Hub {
    /// Starts `muster run` with this data directory and these settings.
    pub(super) async fn start(dir: &Path, settings: &str) -> Result<Self> {
        let file = dir.with_extension("toml");
        std::fs::write(&file, settings)?;
        let process = OwnProcess::start(&[], "run", &flags(dir), |command| {
            command.arg("--config").arg(&file)
        })?;
        process.says("muster is up").await?;
        let file = hub_kubeconfig(dir);
        let client = Client::try_from(config_without_retries(&file).await?)?;
        let cluster = Cluster::new(client.clone(), Rest::new(client), file, &Parts::find()?);
        Ok(Self { process, cluster })
    }

    pub(super) async fn get(&self, path: &str) -> Result<Value> {
        self.cluster.rest().get(path).await?.ok()
    }

    pub(super) async fn kubectl(&self, line: &str) -> Result<String> {
        self.cluster
            .kubectl(&line.split(' ').collect::<Vec<_>>())
            .await?
            .ok()
    }

    pub(super) async fn apply(&self, yaml: &str) -> Result<String> {
        self.cluster
            .kubectl_with_input(&["apply", "-f", "-"], yaml)
            .await?
            .ok()
    }

    /// Waits until a field of each item in a list has these values.
    pub(super) async fn lists(&self, path: &str, pointer: &str, expected: &[&str]) -> Result<()> {
        eventually(LIMIT, path, || async {
            let list = self.get(path).await?;
            let items = list["items"].as_array().into_iter().flatten();
            let seen: Vec<_> = items
                .filter_map(|item| item.pointer(pointer)?.as_str())
                .collect();
            ensure!(seen == expected, "{seen:?} instead of {expected:?}");
            Ok(())
        })
        .await
    }
}
