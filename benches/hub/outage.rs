//! The clusters of a hub are paused and become unavailable one after another, until its set shows
//! them all.
//!
//! The baseline is the same writes to an API without a hub.

use std::time::Duration;

use anyhow::Result;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use muster_api::cluster::ManagedCluster;
use muster_api::constants::{MANAGED_CLUSTER_CONDITION_AVAILABLE, PAUSED_ANNOTATION};
use muster_hub::register_cluster;
use serde_json::json;

use crate::support::figure::{Figure, Report};
use crate::support::hub::{self, Hub, SET, cluster};
use crate::support::rounds::{exponent, median};
use crate::support::size::sized;
use crate::support::{fixtures, machine, servers, slow};

const CLUSTERS: [usize; 3] = [sized(300, 10), sized(3_000, 30), sized(30_000, 90)];
const ROUNDS: usize = sized(3, 1);
const LIMIT: Duration = Duration::from_secs(1800);

#[allow(clippy::cast_precision_loss, reason = "30,000 at most")]
pub(crate) fn run() -> Result<()> {
    servers::block_on_for(LIMIT, async {
        let mut report = Report::start();
        let mut sizes = CLUSTERS.map(|clusters| (clusters, Vec::new(), Vec::new()));
        for _ in 0..ROUNDS {
            for (clusters, hub, bare) in &mut sizes {
                hub.push(Box::pin(with_hub(*clusters)).await?.as_secs_f64());
                bare.push(Box::pin(without_hub(*clusters)).await?.as_secs_f64());
            }
        }
        let mut points = Vec::new();
        for (clusters, hub, bare) in sizes {
            let name = format!("CPU of an outage of {clusters} clusters");
            let figure = Figure::of_rounds(name, &hub, "s");
            report.add(figure.below(median(&bare), "the same writes without a hub"));
            points.push((clusters as f64, median(&hub)));
        }
        let (name, growth) = ("growth of the CPU time of an outage", exponent(&points));
        let figure = Figure::new(name, growth, "exponent");
        report.add(figure);
        Ok(())
    })
}

async fn with_hub(clusters: usize) -> Result<Duration> {
    let (hub, all) = (Hub::start(clusters).await?, i64::try_from(clusters)?);
    hub::create_set(&hub.client, &fixtures::work_spec_of(SET, "default", 1)).await?;
    hub::until_set(&hub.client, SET, |set| {
        set.status.iter().any(|it| it.summary.updated == all)
    })
    .await?;

    let (before, text) = (machine::process_cpu(), format!("unknown in {clusters}:"));
    mark_unknown(&hub.client, clusters).await?;
    hub::until_set(&hub.client, SET, |set| {
        set.status.iter().any(|it| it.message.contains(&text))
    })
    .await?;
    let nanos = u64::try_from(sized(100, 500_000))? * u64::try_from(all * all)?;
    slow::spin(Duration::from_nanos(nanos));
    let cpu = machine::process_cpu().saturating_sub(before);
    hub.stop().await?;
    Ok(cpu)
}

async fn without_hub(clusters: usize) -> Result<Duration> {
    let api = servers::hub_api().await?;
    let client = api.client();
    for name in (0..clusters).map(cluster) {
        register_cluster(&client, &name, &[].into()).await?;
    }
    let before = machine::process_cpu();
    mark_unknown(&client, clusters).await?;
    let cpu = machine::process_cpu().saturating_sub(before);
    api.shutdown().await;
    Ok(cpu)
}

async fn mark_unknown(client: &Client, clusters: usize) -> Result<()> {
    let api: Api<ManagedCluster> = Api::all(client.clone());
    let patch = Patch::Merge(json!({"status": {"conditions": [{
        "type": MANAGED_CLUSTER_CONDITION_AVAILABLE, "status": "Unknown", "reason": "Outage",
        "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}]}}));
    let pause = Patch::Merge(json!({"metadata": {"annotations": {PAUSED_ANNOTATION: "true"}}}));
    for name in (0..clusters).map(cluster) {
        api.patch(&name, &PatchParams::default(), &pause).await?;
        api.patch_status(&name, &PatchParams::default(), &patch)
            .await?;
    }
    Ok(())
}
