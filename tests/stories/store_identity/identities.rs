//! A hub has a store that lasts and an identity of its own.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::support::live::{LIMIT, Live, owners};
use crate::support::muster::{Muster, hub_kubeconfig, run_to_end};
use crate::support::{Rest, Servers, Story, client_of, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_hub_for_real_clusters_needs_a_data_directory,
        two_hubs_on_one_cluster_keep_their_records_apart,
        the_backup_of_another_hub_needs_force_and_nothing_replaced_is_lost,
    ]
}

const WORKS: &str = "/apis/work.open-cluster-management.io/v1/namespaces/edge/manifestworks";

/// A process with a hub and the agent of the cluster `edge`.
struct Hub {
    process: Muster,
    dir: PathBuf,
    rest: Rest,
}

impl Hub {
    async fn start(dir: &Path, access: &str) -> Result<Self> {
        let settings = format!(
            "hub.listen = 'HUB'\nhub.data_dir = '{}/data'\nagent.eviction_grace = '1s'\n\
             clusters = [{{ name = 'edge', {access} }}]",
            dir.display()
        );
        let process = Muster::start(dir, "run", &settings).await?;
        let rest = Rest::new(client_of(&hub_kubeconfig(&dir.join("data"))).await?);
        let dir = dir.to_owned();
        Ok(Self { process, dir, rest })
    }

    /// Creates the work `app` with one ConfigMap.
    async fn deliver(&self, map: &str) -> Result<()> {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"namespace": "default", "name": map}});
        let work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": {"name": "app"}, "spec": {"workload": {"manifests": [map]}}});
        let live = Live::new(self.rest.clone(), WORKS, "app");
        live.create(&work).await?;
        let is_applied = |it: &Value| it["status"]["conditions"][0]["status"] == "True";
        live.is("be applied", is_applied).await.map(drop)
    }
}

/// Runs a command with the settings in `dir`, checks its exit code, and returns what it has printed.
async fn exits(code: i32, dir: &Path, args: &[&str]) -> Result<String> {
    let file = dir.join("muster.toml").display().to_string();
    let ended = run_to_end(&[args, &["--config", &file]].concat()).await?;
    ensure!(ended.code == Some(code), "{args:?}: {ended:?}");
    Ok(ended.stdout + &ended.stderr)
}

async fn a_hub_for_real_clusters_needs_a_data_directory(servers: Arc<Servers>) -> Result<()> {
    let dir = servers.new_dir(&unique_name("no-store"))?;
    let ports = "hub.listen = '127.0.0.1:0'\ntelemetry.listen = '127.0.0.1:0'";
    let simulated = "clusters = [{ name = 'a', simulated = true }]";
    let real = "clusters = [{ name = 'a', simulated = true }, { name = 'b', in_cluster = true }]";
    for (command, clusters) in [("hub", ""), ("hub", simulated), ("run", ""), ("run", real)] {
        std::fs::write(dir.join("muster.toml"), format!("{ports}\n{clusters}"))?;
        let refusal = exits(1, &dir, &[command]).await?;
        ensure!(refusal.contains("hub.data_dir is not set"), "{refusal}");
    }

    let _demo = Muster::start(&dir, "run", &format!("hub.listen = 'HUB'\n{simulated}")).await?;
    let file = dir.join("kubeconfig");
    std::fs::write(&file, exits(0, &dir, &["kubeconfig"]).await?)?;
    let key = rcgen::KeyPair::generate()?;
    let request = rcgen::CertificateParams::default().serialize_request(&key)?;
    let request = k8s_openapi::ByteString(request.pem()?.into_bytes());
    let request = json!({"metadata": {"name": "edge"}, "spec": {"request": request,
        "signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"]}});
    let requests = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
    let hub = Rest::new(client_of(&file).await?);
    let answer = hub.post(requests, &request).await?;
    ensure!(
        answer.code == 403 && format!("{answer:?}").contains("hub.data_dir"),
        "{answer:?}"
    );
    Ok(())
}

async fn two_hubs_on_one_cluster_keep_their_records_apart(servers: Arc<Servers>) -> Result<()> {
    let (server, dir) = (
        servers.own_api_server().await?,
        servers.new_dir(&unique_name("two-hubs"))?,
    );
    let access = format!("kubeconfig = '{}'", server.cluster().kubeconfig().display());
    let map = |name| {
        Live::new(
            server.cluster().rest(),
            "/api/v1/namespaces/default/configmaps",
            name,
        )
    };
    let first = Hub::start(&dir.join("first"), &access).await?;
    first.deliver("first").await?;
    let before = map("first").get().await?;
    first.process.kill().await?;
    let second = Hub::start(&dir.join("second"), &access).await?;
    second.deliver("second").await?;
    ensure!(owners(&before)[0] != owners(&map("second").get().await?)[0]);

    // The identity lasts.
    let first = Hub::start(&first.dir, &access).await?;
    ensure!(map("first").get().await? == before);
    Live::new(first.rest, WORKS, "app").delete().await?;
    map("first").disappears().await?;
    map("second").get().await.map(drop)
}

async fn the_backup_of_another_hub_needs_force_and_nothing_replaced_is_lost(
    servers: Arc<Servers>,
) -> Result<()> {
    let dir = servers.new_dir(&unique_name("other-hub"))?;
    let [backup, key] = ["backup", "key"].map(|it| dir.join(it).display().to_string());
    std::fs::write(&key, format!("{:064}\n", 1))?;
    let start = async |name| Hub::start(&dir.join(name), "simulated = true").await;
    let (staging, production) = (start("staging").await?, start("production").await?);
    let empty = start("empty").await?;
    production.deliver("web").await?;
    exits(
        0,
        &staging.dir,
        &["backup", &backup, "--with-ca", "--key-file", &key],
    )
    .await?;
    let data = production.dir.join("data");
    eventually(LIMIT, "the hubs to note their stores", || async {
        ensure!(data.join("store-id").exists() && !data.join("store-unused").exists());
        ensure!(empty.dir.join("data/store-id").exists());
        Ok(())
    })
    .await?;
    production.process.kill().await?;
    empty.process.kill().await?;
    let files = |dir: &Path| -> Result<Vec<Vec<u8>>> {
        let mut all = vec![std::fs::read(dir.join("hub.redb"))?];
        for entry in std::fs::read_dir(dir.join("pki"))? {
            all.push(std::fs::read(entry?.path())?);
        }
        all.sort();
        Ok(all)
    };
    let before = files(&data)?;

    let restore = ["restore", &backup, "--replace", "--key-file", &key];
    let refusal = exits(1, &production.dir, &restore).await?;
    ensure!(refusal.contains("backup of another hub"), "{refusal}");
    ensure!(files(&data)? == before && !data.join("replaced").exists());
    for _ in 0..2 {
        exits(0, &production.dir, &[&restore[..], &["--force"]].concat()).await?;
    }
    ensure!(files(&data.join("replaced"))? == before);
    ensure!(data.join("replaced.2/hub.redb").exists());
    exits(0, &empty.dir, &restore).await.map(drop)
}
