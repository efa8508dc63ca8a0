//! Controllers, users and other sets write to the objects of a set.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::fixture::{Site, set_of};
use super::webhook::Webhook;
use crate::support::{Driver, Servers, Story};

pub(super) fn stories() -> Vec<Story> {
    once![
        what_others_add_survives_restarts_and_upgrades,
        drift_warnings_and_conflicts_are_reported,
    ]
}

async fn what_others_add_survives_restarts_and_upgrades(servers: Arc<Servers>) -> Result<()> {
    let mut site = Site::start(&servers, Driver::Kube).await?;
    let _webhook = Webhook::register(&site).await?;
    let sets = |site: &Site, image| {
        let mut secret = site.manifest("v1", "Secret", "filled");
        secret["stringData"] = json!({"shipped": image});
        [
            set_of("update", "Update", &[site.deployment("update", image)]),
            set_of(
                "apply",
                "ServerSideApply",
                &[site.deployment("apply", image), secret],
            ),
        ]
    };
    for set in sets(&site, "web:1") {
        site.roll_out(&set).await?;
    }
    let secret = site.live("api/v1", "secrets", "filled");
    secret.merge(json!({"data": {"key": "a2V5"}})).await?;
    for name in ["update", "apply"] {
        let scale = site.live("apis/apps/v1", "deployments", &format!("{name}/scale"));
        scale.merge(json!({"spec": {"replicas": 3}})).await?;
    }
    let writes = site.writes_of_a_restart(2).await?;
    ensure!(writes.is_empty(), "{writes:#?}");

    for set in sets(&site, "web:2") {
        site.roll_out(&set).await?;
    }
    for name in ["update", "apply"] {
        let live = site.live("apis/apps/v1", "deployments", name).get().await?;
        let containers = &live["spec"]["template"]["spec"]["containers"];
        ensure!(
            live["spec"]["replicas"] == 3
                && containers[0]["image"] == "mirror/web:2"
                && containers[1]["name"] == "sidecar"
                && containers[2].is_null(),
            "{live}"
        );
    }
    let expected = json!({"key": "a2V5", "shipped": "d2ViOjI="});
    secret.has_data(expected).await.map(drop)
}

async fn drift_warnings_and_conflicts_are_reported(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let mut misspelt = site.deployment("web", "web:1");
    misspelt["spec"]["replica"] = 3.into();
    let map = |value| site.config_map("shared", value);
    site.roll_out(&set_of("first", "Update", &[misspelt, map("1")]))
        .await?;
    site.reports("Warning", "web: unknown field \"spec.replica\"")
        .await?;

    let patch = [
        "patch",
        "cm/shared",
        "-n",
        &site.namespace,
        "-p",
        r#"{"data": {"b": "2"}}"#,
    ];
    site.bed.cluster().kubectl(&patch).await?.ok()?;
    site.has_event("DriftRepaired", "restored data.b, changed by kubectl-patch")
        .await?;

    site.apply(&set_of("second", "ServerSideApply", &[map("2")]))
        .await?;
    site.reports("Applied", "conflict with set default/first")
        .await?;
    let shared = site.live("api/v1", "configmaps", "shared");
    let before: Value = shared.get().await?;
    ensure!(before["data"] == json!({"a": "1"}), "{before}");
    site.bed.kubectl("delete mwrs first", "").await?;
    let after = shared.has_data(json!({"a": "2"})).await?;
    ensure!(
        after["metadata"]["uid"] == before["metadata"]["uid"],
        "{after}"
    );
    Ok(())
}
