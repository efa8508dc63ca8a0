//! Hubs and agents of this build with those of the last release, whose program `MUSTER_EARLIER` names.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::stories::rollouts::rollout::{deployment, placement, set};
use crate::support::bed::{Bed, EDGE, Setup};
use crate::support::live::LIMIT;
use crate::support::{Driver, Servers, Story, eventually};

fn earlier() -> Option<PathBuf> {
    std::env::var_os("MUSTER_EARLIER").map(PathBuf::from)
}

pub(super) fn stories() -> Vec<Story> {
    earlier().map_or_else(Vec::new, |_| {
        on_each_driver![a_fleet_is_upgraded_in_either_order]
    })
}

/// Rolls an image out, and returns the UID of the Deployment.
async fn roll_out(bed: &Bed, namespace: &str, image: &str) -> Result<Value> {
    let mut web = deployment(1);
    web["metadata"] =
        json!({"namespace": namespace, "name": "web", "annotations": {"muster.dev/keep": "true"}});
    web["spec"]["template"]["spec"]["containers"][0]["image"] = image.into();
    let mut set = set(&json!([web]));
    set["spec"]["healthCheck"] = "WellKnown".into();
    bed.kubectl("apply -f -", &set.to_string()).await?;
    bed.exits(0, "rollout status web --timeout 120s", "")
        .await?;
    let mut live = bed
        .live(
            &format!("/apis/apps/v1/namespaces/{namespace}/deployments"),
            "web",
        )
        .get()
        .await?;
    ensure!(
        live["spec"]["template"]["spec"]["containers"][0]["image"] == image,
        "{live}"
    );
    Ok(live["metadata"]["uid"].take())
}

async fn a_fleet_is_upgraded_in_either_order(servers: Arc<Servers>, driver: Driver) -> Result<()> {
    let old = earlier();
    let mut bed = Bed::start(
        &servers,
        Setup {
            program: old.as_deref(),
            ..driver.into()
        },
    )
    .await?;
    let namespace = bed.cluster().namespace().await?;
    bed.kubectl("create -f -", &placement().to_string()).await?;
    let uid = roll_out(&bed, &namespace, "web:first").await?;

    eventually(LIMIT, "the old agent", || is_behind(&bed, driver, true)).await?;

    for (is_hub_new, is_agent_new) in [(false, true), (true, false), (true, true)] {
        bed.stop_agent(EDGE).await?;
        bed.stop_hub().await?;
        bed.program = earlier().filter(|_| !is_hub_new);
        bed.start_hub().await?;
        bed.program = earlier().filter(|_| !is_agent_new);
        bed.start_agent(EDGE).await?;
        let image = format!("web:{is_hub_new}-{is_agent_new}");
        ensure!(roll_out(&bed, &namespace, &image).await? == uid, "{image}");
        let message = bed
            .kubectl("get mwrs web -o jsonpath={.status.message}", "")
            .await?;
        // The agents of both builds follow `muster.dev/keep`.
        ensure!(!message.contains("its agent ignores"), "{image}: {message}");
    }
    eventually(LIMIT, "the new agent", || is_behind(&bed, driver, false)).await
}

/// The bed's agents send heartbeats only with the driver `kube`.
async fn is_behind(bed: &Bed, driver: Driver, expected: bool) -> Result<()> {
    let table = bed.exits(0, "clusters", "").await?;
    ensure!(
        table.contains("behind") == (expected && driver == Driver::Kube),
        "{table}"
    );
    Ok(())
}
