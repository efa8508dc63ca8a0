//! The hubs: one set, whose placement and agents the bench plays.

use std::time::Duration;

use anyhow::{Context, Result};
use jiff::Timestamp;
use muster_api::constants::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY as SET_LABEL;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::ManifestWork;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::mirror::{Mirror, create, latency, write_all};
use super::subject::{Program, Reading, requests};
use crate::support::fixtures;
use crate::support::size::sized;
use crate::tests_support::Cluster;

const CLUSTERS: usize = sized(300, 10);
const GROUP: &str = "cluster.open-cluster-management.io";
/// The hub has made its last writes by then.
const SETTLE: Duration = Duration::from_secs(2);

/// Writes a placement and its decisions, as OCM's scheduler would.
async fn place(server: &Cluster, name: &str, clusters: &[String]) -> Result<()> {
    let write = async |kind: &str, own: &str, status: Value| {
        let labels = json!({format!("{GROUP}/placement"): name, format!("{GROUP}/decision-group-index"): "0"});
        let object = json!({"apiVersion": format!("{GROUP}/v1beta1"), "kind": kind, "spec": {},
            "metadata": {"namespace": "default", "name": own, "labels": labels}});
        create(server, object).await?;
        let path = format!(
            "/apis/{GROUP}/v1beta1/namespaces/default/{}s/{own}/status",
            kind.to_lowercase()
        );
        server
            .rest()
            .merge_patch(&path, &json!({"status": status}))
            .await?
            .ok()
    };
    let mut decisions = Vec::new();
    for (index, some) in clusters.chunks(100).enumerate() {
        let some: Value = some
            .iter()
            .map(|it| json!({"clusterName": it, "reason": ""}))
            .collect();
        decisions.push(format!("{name}-{index}"));
        write(
            "PlacementDecision",
            &decisions[index],
            json!({"decisions": some}),
        )
        .await?;
    }
    let group =
        json!({"decisionGroupIndex": 0, "decisions": decisions, "clusterCount": clusters.len()});
    let status = json!({"numberOfSelectedClusters": clusters.len(), "decisionGroups": [group]});
    write("Placement", name, status).await.map(drop)
}

fn set(name: &str) -> Value {
    json!({"apiVersion": "work.open-cluster-management.io/v1alpha1", "kind": "ManifestWorkReplicaSet",
        "metadata": {"namespace": "default", "name": name},
        "spec": {"manifestWorkTemplate": fixtures::work_spec_of(name, "default", 2),
            "placementRefs": [{"name": name, "rolloutStrategy": {"type": "All"}}]}})
}

async fn report(server: &Cluster, work: &str, available: &str) -> Result<()> {
    let (cluster, name) = work.split_once('/').context("no namespace")?;
    let conditions = [
        ("Applied", "True"),
        ("Available", available),
        ("Progressing", "False"),
    ]
    .map(|(type_, status)| {
        json!({"type": type_, "status": status, "reason": "Reported", "message": "",
            "observedGeneration": 1, "lastTransitionTime": Timestamp::now()})
    });
    let path = format!(
        "/apis/work.open-cluster-management.io/v1/namespaces/{cluster}/manifestworks/{name}/status"
    );
    let change = json!({"status": {"conditions": conditions}});
    server
        .rest()
        .merge_patch(&path, &change)
        .await?
        .ok()
        .map(drop)
}

pub(super) async fn measure(program: &Program, server: &Cluster) -> Result<Vec<Reading>> {
    let clusters: Vec<_> = (0..CLUSTERS).map(|it| format!("c{it}")).collect();
    let namespace =
        |index: usize| json!({"kind": "Namespace", "metadata": {"name": clusters[index]}});
    write_all(CLUSTERS, async |index| {
        create(server, namespace(index)).await
    })
    .await?;
    place(server, "first", &clusters[..1]).await?;
    place(server, "web", &clusters).await?;
    let works = Mirror::of::<ManifestWork>(server, &format!("{SET_LABEL}=default.web"));
    let sets = Mirror::of::<ManifestWorkReplicaSet>(server, "");
    let count =
        |set: &Value, what: &str| set["status"]["summary"][what].as_u64().unwrap_or_default();
    let hub = program.hub(server)?;
    create(server, set("first")).await?;
    sets.shows("default/first", |it| count(it, "total") > 0)
        .await?;

    let mut all = Vec::new();
    let mut add = |name: &str, value, unit| all.push((name.to_owned(), value, unit));
    let began = Instant::now();
    create(server, set("web")).await?;
    works
        .until("the works", |all| all.len() >= CLUSTERS)
        .await?;
    add(
        &format!("a set to {CLUSTERS} clusters, until all works exist"),
        began.elapsed().as_secs_f64(),
        "s",
    );
    sleep(SETTLE).await;

    let (works, before, cpu) = (works.keys(), requests(server).await?, hub.cpu_millis()?);
    let total = works.len() as u64;
    write_all(works.len(), async |index| {
        report(server, &works[index], "True").await
    })
    .await?;
    sets.shows("default/web", |it| count(it, "available") == total)
        .await?;
    sleep(SETTLE).await;
    add(
        "requests of the hub while all works report",
        requests(server).await? - before,
        "",
    );
    add("CPU of the hub for that", hub.cpu_millis()? - cpu, "ms");

    let fail = async |index: usize| {
        report(server, &works[index], "False").await?;
        sets.shows("default/web", |it| {
            count(it, "available") < total - index as u64
        })
        .await
    };
    let time = latency(sized(40, 5), Duration::from_millis(100), fail).await?;
    add(
        "from the status of a work to that of its set, p50",
        time,
        "ms",
    );
    add("memory of the hub", hub.resident_mib()?, "MiB");
    hub.kill().await?;
    Ok(all)
}
