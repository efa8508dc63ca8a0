//! Opens sets that a release has left in every phase. `tests/releases/record-phases` has made them.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use serde_json::{Map, Value};
use tokio::time::sleep;

use super::data::{start, unpack};
use crate::support::live::LIMIT;
use crate::support::muster::{hub_kubeconfig, run_to_end};
use crate::support::{Rest, Servers, Story, eventually};

const WORKS: &str = "/apis/work.open-cluster-management.io/v1/manifestworks";
const SETS: &str =
    "/apis/work.open-cluster-management.io/v1alpha1/namespaces/default/manifestworkreplicasets";

/// Each set, with the reason that its condition `Progressing` must keep.
const PHASES: [[&str; 2]; 6] = [
    ["late", "AllClustersReady"],
    ["rolling", "RollingOutToClusters"],
    ["gated", "Paused"],
    ["stopped", "RolloutFailed"],
    ["rolling-back", "RollingBack"],
    ["rolled-back", "RolledBack"],
];
/// In these, a late cluster has gone back alone, and a paused cluster is behind.
const OTHER_SETS: [&str; 2] = ["alone", "paused"];
/// How long a hub gets to write what it should not.
const QUIET: Duration = Duration::from_secs(3);

pub(super) fn stories() -> Vec<Story> {
    once![an_upgrade_moves_no_cluster]
}

/// Returns the spec of each work, by its cluster and name.
async fn specs(hub: &Rest) -> Result<Map<String, Value>> {
    let list = hub.get(WORKS).await?.ok()?;
    let works = list["items"].as_array().into_iter().flatten();
    let named = works.map(|work| {
        let key = ["namespace", "name"].map(|it| work["metadata"][it].as_str().unwrap_or_default());
        (key.join("/"), work["spec"].clone())
    });
    Ok(named.collect())
}

/// Returns the works that were changed, added or removed.
fn differences(stored: &Map<String, Value>, found: &Map<String, Value>) -> Vec<String> {
    let added = found.keys().filter(|it| !stored.contains_key(*it));
    let all = stored.keys().chain(added);
    let changed = all.filter(|it| stored.get(*it) != found.get(*it));
    changed.cloned().collect()
}

async fn an_upgrade_moves_no_cluster(servers: Arc<Servers>) -> Result<()> {
    let all = ["4b085c67", "bd8d7bb3"]
        .map(async |release| moves_no_cluster(&servers, release).await.context(release));
    try_join_all(all).await.map(drop)
}

async fn moves_no_cluster(servers: &Servers, release: &str) -> Result<()> {
    let dir = unpack(servers, release).await?;
    let stored: Map<_, _> = serde_json::from_slice(&std::fs::read(dir.join("phases.json"))?)?;
    let sets = PHASES.map(|[set, _]| set).into_iter().chain(OTHER_SETS);
    ensure!(stored.len() == 4 * sets.clone().count(), "{}", stored.len());
    // The second start reads what the first has converted.
    for _ in 0..2 {
        let (process, hub) = start(&dir, "phases", "").await?;
        for set in sets.clone() {
            let label = format!(r#"set="default/{set}""#);
            process.metric_is("muster_mwrs_phase", &label, 1.0).await?;
        }
        sleep(QUIET).await;
        let moved = differences(&stored, &specs(&hub).await?);
        ensure!(moved.is_empty(), "{moved:?}");
        for [set, reason] in PHASES {
            let status = hub.get(&format!("{SETS}/{set}")).await?.ok()?["status"].take();
            let mut all = status["conditions"].as_array().into_iter().flatten();
            let is_kept = all.any(|it| it["type"] == "Progressing" && it["reason"] == reason);
            ensure!(is_kept, "{set} is no longer {reason}: {status}");
        }
        process.kill().await?;
    }

    // A release that has waited can go on.
    let (_process, hub) = start(&dir, "phases", "").await?;
    let kubeconfig = hub_kubeconfig(&dir.join("phases")).display().to_string();
    let ended = run_to_end(&["rollout", "approve", "gated", "--kubeconfig", &kubeconfig]).await?;
    ensure!(ended.code == Some(0), "{ended:?}");
    eventually(LIMIT, "the approved release in c2 and c3", || async {
        let moved = differences(&stored, &specs(&hub).await?);
        let is_right = matches!(&moved[..], [first, second]
            if first.starts_with("c2/gated") && second.starts_with("c3/gated"));
        ensure!(is_right, "{moved:?}");
        Ok(())
    })
    .await
}
