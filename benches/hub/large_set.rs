//! An application of 3.5 MB, as one set with parts, on its way to 100 and to 1,000 clusters.
//!
//! The hub has a data directory and runs in a process of its own, together with a stand-in for the
//! agents of all clusters.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, bail};
use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::api::PostParams;
use kube::{Api, Client};
use muster_api::set::ManifestWorkReplicaSet;
use muster_apiserver::Storage;
use muster_hub::register_cluster;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::support::figure::{Figure, Report};
use crate::support::hub::{Hub, SET, add_placement, cluster, is_rolled_out, until_set};
use crate::support::instant_agents::InstantAgents;
use crate::support::process::Process;
use crate::support::rounds::exponent;
use crate::support::size::sized;
use crate::support::{fixtures, machine, servers};

/// The program's argument that makes it the hub.
pub(crate) const HUB: &str = "large_set_hub";

const CLUSTERS: [usize; 2] = [sized(100, 2), sized(1_000, 6)];
const WORKS: usize = 8;
/// Each work has this many manifests of about 44 KB.
const MANIFESTS: usize = sized(10, 1);
const LIMIT: Duration = Duration::from_secs(3600);

#[allow(clippy::cast_precision_loss, reason = "a few thousand million at most")]
pub(crate) fn run() -> Result<()> {
    servers::block_on_for(LIMIT, async {
        let mut report = Report::start();
        let bytes: usize = (0..WORKS).map(|it| manifests(it).to_string().len()).sum();
        let (mut times, mut peaks) = (Vec::new(), Vec::new());
        for clusters in CLUSTERS {
            let dir = tempfile::tempdir()?;
            let file = dir.path().join("hub.redb");
            let mut hub = Process::start(&[HUB, &file.to_string_lossy(), &clusters.to_string()])?;
            let (seconds, peak_kib): (f64, f64) = hub.answer().await?;
            hub.kill().await?;
            let (peak_mb, copies_mb) = (peak_kib * 1.024e-3, (bytes * clusters) as f64 / 1e6);
            let name = format!("a large set to {clusters} clusters");
            let figure = Figure::new(format!("rollout of {name}"), seconds, "s");
            report.add(figure.params(json!({"bytes": bytes})));
            let figure = Figure::new(format!("peak memory for {name}"), peak_mb, "MB");
            let figure = figure.below(copies_mb, "a copy for each cluster, calculated");
            report.add(figure);
            times.push((clusters as f64, seconds));
            peaks.push((clusters as f64, peak_mb));
        }
        for (what, points) in [("time", times), ("peak memory", peaks)] {
            let (name, growth) = (
                format!("growth of the {what} of a large set"),
                exponent(&points),
            );
            report.add(Figure::new(name, growth, "exponent"));
        }
        Ok(())
    })
}

/// Like a CRD, each manifest has many short strings.
fn manifests(work: usize) -> Value {
    let manifest = |number| {
        let line = |line| {
            (
                format!("key-{line:04}"),
                format!("{work}-{number}-{line:069}"),
            )
        };
        json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"namespace": "default", "name": format!("data-{work}-{number}")},
            "data": (0..500).map(line).collect::<BTreeMap<_, _>>()})
    };
    (0..MANIFESTS).map(manifest).collect()
}

/// Runs `large_set_hub FILE CLUSTERS`, and prints the seconds and the peak memory in KiB.
pub(crate) fn run_hub() -> Result<()> {
    let arguments: Vec<_> = std::env::args().skip_while(|arg| arg != HUB).collect();
    let [_, file, clusters] = &arguments[..] else {
        bail!("unexpected arguments: {arguments:?}");
    };
    let (storage, clusters) = (Storage::Redb(PathBuf::from(file)), clusters.parse()?);
    servers::block_on_for(LIMIT, async {
        let hub = Hub::on(servers::hub_api_in(storage).await?);
        let status = |generation| json!({"status": fixtures::event_status(generation)});
        let _agents = InstantAgents::start(hub.client.clone(), status);
        for index in 0..clusters {
            register_cluster(&hub.client, &cluster(index), &BTreeMap::new()).await?;
        }
        let started = Instant::now();
        Box::pin(roll_out(&hub.client)).await?;
        let seconds = started.elapsed().as_secs_f64();
        println!("{}", json!([seconds, machine::peak_kib()?]));
        // The parent kills it, which is faster than freeing everything.
        std::future::pending().await
    })
}

async fn roll_out(client: &Client) -> Result<()> {
    let parts: Api<ControllerRevision> = Api::namespaced(client.clone(), "default");
    let (params, mut names) = (PostParams::default(), Vec::new());
    for work in 1..WORKS {
        let name = format!("{SET}-part-{work}");
        let part = json!({"metadata": {"name": name}, "revision": 0, "data": {"manifests": manifests(work)}});
        parts
            .create(&params, &serde_json::from_value(part)?)
            .await?;
        names.push(name);
    }
    add_placement(client, "all").await?;
    let set = json!({"metadata": {"name": SET}, "spec": {"placementRefs": [{"name": "all"}],
        "parts": names, "manifestWorkTemplate": {"workload": {"manifests": manifests(0)}}}});
    let sets: Api<ManifestWorkReplicaSet> = Api::namespaced(client.clone(), "default");
    sets.create(&params, &serde_json::from_value(set)?).await?;
    until_set(client, SET, is_rolled_out).await
}
