//! A large set in several clusters, whose works share one stored spec.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use muster_contract::hash::text_digest;
use serde_json::{Value, json};

use super::hub::{Hub, MAPS};
use crate::support::live::LIMIT;
use crate::support::{Servers, Story, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![works_share_their_spec_and_read_whole]
}

const CLUSTERS: [&str; 5] = ["a", "b", "c", "d", "e"];
/// The name of each set, and the value in its ConfigMap.
const SETS: [(&str, &str); 2] = [("same", "any"), ("varied", "${cluster.name}")];
const SPEC_BYTES: usize = 100_000;
const PLACEMENTS: &str =
    "/apis/cluster.open-cluster-management.io/v1beta1/namespaces/default/placements";
const SET_PATH: &str =
    "/apis/work.open-cluster-management.io/v1alpha1/namespaces/default/manifestworkreplicasets";
const WORKS: &str = "/apis/work.open-cluster-management.io/v1";

/// Returns a ConfigMap that compresses badly, and has little in common with that of another set.
fn manifest(set: &str, value: &str) -> Value {
    let mut text = String::new();
    for line in 0..SPEC_BYTES / 16 {
        let _ = write!(text, "{:016x}", text_digest(&format!("{set}{line}")));
    }
    json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": set, "namespace": "default"}, "data": {"text": text, "value": value}})
}

async fn gauge(hub: &Hub) -> Result<usize> {
    let (_, text) = hub.process.get("/metrics").await?;
    let series = "muster_hub_memory_bytes{budget=\"objects\"} ";
    let value = text.lines().find_map(|it| it.strip_prefix(series));
    Ok(value.context("the gauge is missing")?.parse()?)
}

/// The hub sets the gauge at intervals. A small write shows when it has done so again.
async fn stored_bytes(hub: &Hub) -> Result<usize> {
    let stale = eventually(LIMIT, "the gauge", || gauge(hub)).await?;
    let map = json!({"metadata": {"generateName": "map-"}});
    hub.cluster.rest().post(MAPS, &map).await?.created()?;
    eventually(LIMIT, "a new value of the gauge", || async {
        let bytes = gauge(hub).await?;
        ensure!(bytes != stale, "it is still {stale}");
        Ok(bytes)
    })
    .await
}

/// Waits until so many clusters have applied the right works. Returns their generations by path.
async fn delivered(hub: &Hub, clusters: usize) -> Result<BTreeMap<String, Value>> {
    eventually(LIMIT, "whole and applied works", || async {
        let list = hub.get(&format!("{WORKS}/manifestworks")).await?;
        let mut generations = BTreeMap::new();
        for work in list["items"].as_array().into_iter().flatten() {
            let text = |field: &str| work["metadata"][field].as_str().unwrap_or_default();
            let (cluster, name) = (text("namespace"), text("name"));
            let manifests = &work["spec"]["workload"]["manifests"];
            let is_right = SETS.iter().any(|(set, value)| {
                let value = value.replace("${cluster.name}", cluster);
                *manifests == json!([manifest(set, &value)])
            });
            ensure!(is_right, "{cluster}/{name} has other manifests");
            let generation = &work["metadata"]["generation"];
            let conditions = work["status"]["conditions"].as_array();
            let is_applied = conditions.into_iter().flatten().any(|it| {
                it["type"] == "Applied"
                    && it["status"] == "True"
                    && it["observedGeneration"] == *generation
            });
            ensure!(is_applied, "{cluster}/{name} is not applied");
            let path = format!("{WORKS}/namespaces/{cluster}/manifestworks/{name}");
            generations.insert(path, generation.clone());
        }
        let count = generations.len();
        ensure!(count == clusters * SETS.len(), "{count} works");
        Ok(generations)
    })
    .await
}

/// Edits the works of one cluster by hand, and checks that the hub rewrites these and no others.
async fn repairs(hub: &Hub, cluster: &str, before: &mut BTreeMap<String, Value>) -> Result<()> {
    let edit = json!([
        {"op": "replace", "path": "/spec/workload/manifests/0/data/value", "value": "edited"},
    ]);
    let own = format!("/namespaces/{cluster}/");
    for (path, generation) in before.iter_mut().filter(|it| it.0.contains(&own)) {
        hub.cluster.rest().json_patch(path, &edit).await?.ok()?;
        *generation = json!(generation.as_i64().unwrap_or_default() + 2);
    }
    let after = delivered(hub, CLUSTERS.len()).await?;
    ensure!(after == *before, "{after:?} instead of {before:?}");
    Ok(())
}

async fn works_share_their_spec_and_read_whole(servers: Arc<Servers>) -> Result<()> {
    let dir = servers.new_dir(&unique_name("shared"))?;
    let clusters = CLUSTERS.map(|it| format!("{{ name = \"{it}\", simulated = true }}"));
    let settings = format!("clusters = [{}]", clusters.join(", "));
    let mut hub = Hub::start(&dir, &settings).await?;
    let placement = json!({
        "apiVersion": "cluster.open-cluster-management.io/v1beta1", "kind": "Placement",
        "metadata": {"name": "some"}, "spec": {"numberOfClusters": 1}});
    let rest = hub.cluster.rest();
    rest.post(PLACEMENTS, &placement).await?.created()?;
    for (name, value) in SETS {
        let set = json!({
            "apiVersion": "work.open-cluster-management.io/v1alpha1",
            "kind": "ManifestWorkReplicaSet", "metadata": {"name": name},
            "spec": {"placementRefs": [{"name": "some"}], "substitute": value.contains('$'),
                "manifestWorkTemplate": {"workload": {"manifests": [manifest(name, value)]}}}});
        rest.post(SET_PATH, &set).await?.created()?;
    }
    // The sets and their revisions take room too, so the first cluster is the baseline.
    delivered(&hub, 1).await?;
    let revisions = "/apis/apps/v1/namespaces/default/controllerrevisions";
    let owners = SETS.map(|it| it.0);
    hub.lists(revisions, "/metadata/ownerReferences/0/name", &owners)
        .await?;
    let with_one = stored_bytes(&hub).await?;

    let all = json!({"spec": {"numberOfClusters": CLUSTERS.len()}});
    let path = format!("{PLACEMENTS}/some");
    rest.merge_patch(&path, &all).await?.ok()?;
    let mut generations = delivered(&hub, CLUSTERS.len()).await?;
    // Eight further works take less than one copy of a spec.
    let is_small = |bytes: usize| {
        let growth = bytes.saturating_sub(with_one);
        ensure!(growth < SPEC_BYTES, "the store has grown by {growth} bytes");
        anyhow::Ok(())
    };
    is_small(stored_bytes(&hub).await?)?;
    repairs(&hub, "a", &mut generations).await?;

    hub.process.kill().await?;
    let hub = Hub::start(&dir, &settings).await?;
    is_small(stored_bytes(&hub).await?)?;
    repairs(&hub, "e", &mut generations).await
}
