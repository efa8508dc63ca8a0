//! How much of a large fleet the commands read.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::stories::rollouts::rollout::{Fleet, config_map, placement, set};
use crate::support::muster::run_to_end;
use crate::support::proxy::Proxy;
use crate::support::{Rest, Story, World, client_of, eventually};

pub(crate) fn stories() -> Vec<Story> {
    on_embedded![commands_read_no_manifests_that_they_do_not_show]
}

const LIMIT: Duration = Duration::from_secs(120);
/// With the simulated one, they make a set large.
const CLUSTERS: u64 = 100;
const MANIFEST_BYTES: u16 = 10_000;
const WORK_API: &str = "/apis/work.open-cluster-management.io/v1";

async fn add_clusters(hub: &Rest) -> Result<()> {
    for index in 0..CLUSTERS {
        let metadata = json!({"name": format!("c{index}")});
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata});
        hub.post("/api/v1/namespaces", &namespace)
            .await?
            .created()?;
        let cluster = json!({
            "apiVersion": "cluster.open-cluster-management.io/v1", "kind": "ManagedCluster",
            "metadata": metadata, "spec": {"hubAcceptsClient": true}});
        let path = "/apis/cluster.open-cluster-management.io/v1/managedclusters";
        hub.post(path, &cluster).await?.created()?;
    }
    Ok(())
}

/// Reports as healthy the works that have no agent.
async fn report(hub: &Rest) -> Result<()> {
    let conditions = ["Applied", "Available"].map(|it| {
        json!({"type": it, "status": "True", "reason": "Done", "message": "",
            "observedGeneration": 1, "lastTransitionTime": "2026-01-02T00:00:00Z"})
    });
    let status = json!({"status": {"conditions": conditions}});
    let listed = hub.get(&format!("{WORK_API}/manifestworks")).await?.ok()?;
    for work in listed["items"].as_array().into_iter().flatten() {
        let text = |field: &str| work["metadata"][field].as_str().unwrap_or_default();
        let (cluster, name) = (text("namespace"), text("name"));
        if cluster != "simulated" && work["status"]["conditions"].is_null() {
            let path = format!("{WORK_API}/namespaces/{cluster}/manifestworks/{name}/status");
            hub.merge_patch(&path, &status).await?.ok()?;
        }
    }
    Ok(())
}

async fn commands_read_no_manifests_that_they_do_not_show(world: World) -> Result<()> {
    let (fleet, dir) = (Fleet::on(&world, "").await?, tempfile::tempdir()?);
    let hub = Rest::new(client_of(&fleet.hub).await?);
    let file = dir.path().join("kubeconfig");
    let proxy = Proxy::open(&fleet.hub, &file).await?;
    let file = file.display().to_string();
    let measure = async |args: &[&str]| {
        let before = proxy.bytes();
        let ended = run_to_end(&[args, &["--kubeconfig", &file]].concat()).await?;
        ensure!(ended.code == Some(0), "{args:?}: {ended:?}");
        anyhow::Ok((proxy.bytes() - before, ended.stdout))
    };
    add_clusters(&hub).await?;
    let (of_clusters, _) = measure(&["status"]).await?;

    let mut manifest = config_map("app");
    manifest["data"]["a"] = "x".repeat(MANIFEST_BYTES.into()).into();
    fleet.create(&placement()).await?;
    fleet.create(&set(&json!([manifest]))).await?;
    eventually(LIMIT, "the set to be ready", || async {
        report(&hub).await?;
        let web = fleet.get(&["mwrs", "web"]).await?;
        let status = &web["status"];
        ensure!(
            status["phase"] == "Ready" && status["summary"]["total"] == CLUSTERS + 1,
            "{status}"
        );
        Ok(())
    })
    .await?;

    let manifests = CLUSTERS * u64::from(MANIFEST_BYTES);
    let (with_clusters, _) = measure(&["get", "works"]).await?;
    let of_works = with_clusters.saturating_sub(of_clusters);
    ensure!(of_works < manifests / 3, "{of_works} bytes");
    let (bytes, said) = measure(&["explain", "mwrs", "web"]).await?;
    ensure!(said.starts_with("ok: "), "{said}");
    ensure!(bytes < of_clusters + manifests / 3, "{bytes} bytes");

    let (bytes, said) = measure(&["status", "-o", "json"]).await?;
    ensure!(
        bytes < of_clusters + of_works / 2,
        "{bytes} bytes, with {of_clusters} for the clusters and {of_works} for the works"
    );
    let document: Value = serde_json::from_str(&said)?;
    let rows = document["clusters"].as_array().into_iter().flatten();
    let served = rows.filter(|it| it["state"] == "ok" && it["works"] == 1 && it["available"] == 1);
    ensure!(u64::try_from(served.count())? == CLUSTERS + 1, "{document}");
    fleet.muster.kill().await
}
