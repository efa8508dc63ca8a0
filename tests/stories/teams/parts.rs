//! The parts of a large set show no values of Secrets.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::fixture::{CANARY, Site, on_each_hub, says};
use super::secrets::{has, secret};
use crate::support::bed::HubKind;
use crate::support::{Servers, Story};

pub(super) fn stories() -> Vec<Story> {
    on_each_hub![a_secret_that_an_override_targets_stays_out_of_parts]
}

fn is_concealed(all: &Value) -> bool {
    let text = all.to_string();
    !CANARY.iter().any(|it| text.contains(it))
}

async fn a_secret_that_an_override_targets_stays_out_of_parts(
    servers: Arc<Servers>,
    hub: HubKind,
) -> Result<()> {
    let mut site = Site::on(&servers, hub, "").await?;
    let flags = format!(
        "-f - --all-clusters --target-namespace {} --part-objects 1",
        site.namespace
    );
    let apply = format!("apply db {flags} --wait");
    site.bed.exits(0, &apply, &secret("0").to_string()).await?;
    let overrides = json!([{"target": {"kind": "Secret", "name": "db"},
        "jsonPatch": [{"op": "copy", "from": "/stringData/password", "path": "/stringData/password"}]}]);
    let set = site.on_hub("default", "manifestworkreplicasets", "db");
    set.merge(json!({"spec": {"overrides": overrides}})).await?;
    site.bed.exits(0, &apply, &secret("1").to_string()).await?;
    has(&site, "1").await?;
    let first = set.get().await?["spec"]["parts"][0].take();
    let name = first.as_str().context("no part")?;
    let said = site.bed.exits(0, &apply, &secret("2").to_string()).await?;
    says(&said, &["gets new values for password"])?;
    has(&site, "2").await?;
    site.bed.exits(0, "diff db", "").await?;
    let all = site.all("default", "controllerrevisions");
    ensure!(is_concealed(&all.get().await?));

    // The part of the earlier revision becomes what an earlier release has written.
    let part = site.on_hub("default", "controllerrevisions", name);
    let stored = part.get().await?;
    let data = stored["data"]["masked"]
        .to_string()
        .replace("(hidden)", "yellow-canary-1");
    site.on_hub("default", "secrets", name).delete().await?;
    part.delete().await?;
    let earlier = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "revision": 0,
        "metadata": {"name": name, "labels": stored["metadata"]["labels"]}, "data": data.parse::<Value>()?});
    part.create(&earlier).await?;
    // The second time, a hub has stopped between deleting the part and creating it again.
    for is_lost in [false, true] {
        if is_lost {
            part.delete().await?;
        }
        site.bed.stop_hub().await?;
        site.bed.start_hub().await?;
        part.is("have no value", is_concealed).await?;
    }
    site.bed.exits(0, "rollout undo db", "").await?;
    has(&site, "1").await?;

    site.bed.exits(0, "delete db --yes", "").await?;
    site.on_hub("default", "secrets", name).disappears().await?;
    part.disappears().await
}
