//! The parts of a large set show no values of Secrets.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::fixture::{CANARY, Site, on_each_hub, says};
use super::secrets::{has, secret};
use crate::support::bed::HubKind;
use crate::support::{Servers, Story};

pub(super) fn stories() -> Vec<Story> {
    on_each_hub![no_value_of_a_secret_stays_in_a_set_or_its_parts]
}

fn is_concealed(all: &Value) -> bool {
    let text = all.to_string();
    !CANARY.iter().any(|it| text.contains(it))
}

async fn no_value_of_a_secret_stays_in_a_set_or_its_parts(
    servers: Arc<Servers>,
    hub: HubKind,
) -> Result<()> {
    let mut site = Site::on(&servers, hub, "").await?;
    let flags = format!(
        "-f - --all-clusters --target-namespace {} --part-objects 1",
        site.namespace
    );
    let apply = format!("apply db {flags} --wait");
    site.bed.exits(0, &apply, &secret("1").to_string()).await?;
    has(&site, "1").await?;
    let set = site.on_hub("default", "manifestworkreplicasets", "db");
    let first = set.get().await?["spec"]["parts"][0].take();
    let name = first.as_str().context("no part")?;

    let overrides = json!([{"target": {"kind": "Secret", "name": "db"},
        "strategicMerge": {"metadata": {"labels": {"a": "b"}}, "immutable": false, "data": {}}}]);
    let other = json!({"apiVersion": "work.open-cluster-management.io/v1alpha1", "kind": "ManifestWorkReplicaSet",
        "metadata": {"name": "other"}, "spec": {"placementRefs": [{"name": "none"}], "overrides": overrides,
        "manifestWorkTemplate": {"workload": {"manifests": [{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "db"}}]}}}});
    site.bed.kubectl("create -f -", &other.to_string()).await?;
    let line = format!("apply other {flags}");
    let said = site.bed.exits(2, &line, &secret("1").to_string()).await?;
    says(&said, &["Secret db: an override changes its values"])?;

    let mut second = secret("2");
    second["stringData"]["url"] = format!("{}@${{cluster.labels['name']}}", CANARY[0]).into();
    let line = format!("{apply} --substitute");
    let said = site.bed.exits(0, &line, &second.to_string()).await?;
    says(&said, &["gets new values for password"])?;
    let url = BASE64_STANDARD.encode(format!("{}@edge", CANARY[0]));
    let shipped = site.on_edge("secrets", "db");
    shipped
        .is("have the URL", |it| it["data"]["url"] == url)
        .await?;
    site.bed.exits(0, "diff db", "").await?;
    let all = site.all("default", "controllerrevisions");
    ensure!(is_concealed(&all.get().await?) && is_concealed(&set.get().await?));

    // The part of the earlier revision becomes what an earlier release has written.
    let part = site.on_hub("default", "controllerrevisions", name);
    let mut stored = part.get().await?;
    let mut manifests = stored["data"]["manifests"]
        .as_array_mut()
        .into_iter()
        .flatten();
    let exposed = manifests
        .find(|it| it["kind"] == "Secret")
        .context("no Secret")?;
    exposed["stringData"] = secret("1")["stringData"].take();
    part.delete().await?;
    let earlier = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "revision": 0,
        "metadata": {"name": name, "labels": stored["metadata"]["labels"]}, "data": stored["data"]});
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
