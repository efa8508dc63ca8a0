//! A hub whose data directory runs out of space, and gets more.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, ensure};
use kube::Client;
use serde_json::json;
use tokio::process::Command;

use crate::stories::large_works;
use crate::support::live::LIMIT;
use crate::support::muster::hub_kubeconfig;
use crate::support::own_process::OwnProcess;
use crate::support::{
    Rest, Servers, Story, config_without_retries, eventually, namespaces, unique_name,
};

pub(crate) fn stories() -> Vec<Story> {
    once![a_hub_reports_a_full_disk_and_recovers_without_a_restart]
}

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Waits for this status of `/readyz`, checks the metric against it, and returns the body.
async fn readiness(hub: &OwnProcess, code: u16) -> Result<String> {
    eventually(LIMIT, &format!("/readyz to return {code}"), || async {
        let (seen, body) = hub.get("/readyz").await?;
        ensure!(seen == code, "{seen}: {body}");
        let series = format!(
            "muster_storage_failing{{store=\"hub\"}} {}",
            u8::from(code != 200)
        );
        ensure!(
            hub.get("/metrics").await?.1.contains(&series),
            "no {series}"
        );
        Ok(body)
    })
    .await
}

async fn a_hub_reports_a_full_disk_and_recovers_without_a_restart(
    servers: Arc<Servers>,
) -> Result<()> {
    namespaces::can_be_made().await?;
    let dir = servers.new_dir(&unique_name("disk"))?.display().to_string();
    // In a mount namespace of the hub's own, so that the mount ends with the process.
    let mount = r#"mount -t tmpfs -o size=4m tmpfs "$0" && exec "$@""#;
    let flags = [
        format!("--set=hub.data_dir={dir}"),
        "--set=hub.listen=127.0.0.1:0".to_owned(),
    ];
    let hub = OwnProcess::start(
        &["unshare", "--mount", "sh", "-c", mount, &dir],
        "hub",
        &flags,
        |command| command,
    )?;
    readiness(&hub, 200).await?;
    let pid = hub.id()?.to_string();
    let kubeconfig = hub_kubeconfig(Path::new(&format!("/proc/{pid}/root{dir}")));
    let config = config_without_retries(&kubeconfig).await?;
    let rest = Rest::new(Client::try_from(config)?);
    let create = async |number: usize| {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": format!("map-{number}")}, "data": {"a": "x".repeat(200_000)}});
        rest.post(CONFIG_MAPS, &map).await?.created()
    };

    large_works::create(&rest).await?;
    let mut stored = 0;
    let error = loop {
        match create(stored).await {
            Ok(_) => stored += 1,
            Err(error) => break error.to_string(),
        }
        ensure!(stored < 100, "the disk never filled up");
    };
    ensure!(error.contains("No space left"), "{error}");
    let reason = readiness(&hub, 503).await?;
    ensure!(reason.contains("hub/storage: failed to write"), "{reason}");
    let api = rest.get("/readyz").await?;
    ensure!(api.code == 503, "{api:?}");
    rest.get("/livez").await?.ok()?;
    rest.get(&format!("{CONFIG_MAPS}/map-0")).await?.ok()?;
    large_works::are_whole(&rest, 0).await?;

    let enlarged = Command::new("nsenter")
        .args([
            "--target",
            &pid,
            "--mount",
            "mount",
            "-o",
            "remount,size=64m",
            &dir,
        ])
        .status()
        .await?;
    ensure!(enlarged.success());
    readiness(&hub, 200).await?;
    rest.get("/readyz").await?.ok()?;
    create(stored).await?;
    let list = rest.get(CONFIG_MAPS).await?.ok()?;
    ensure!(list["items"].as_array().map(Vec::len) == Some(stored + 1));
    large_works::are_whole(&rest, 0).await?;
    large_works::change(&rest, 1).await?;
    large_works::are_whole(&rest, 1).await
}
