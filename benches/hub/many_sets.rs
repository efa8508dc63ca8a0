//! A hub with up to 10,000 replica sets, each with a placement of its own.
//!
//! `scale` grows the number of clusters, and this the number of sets. The API is in memory, and
//! there are no agents. A step ends when the status of every set counts all clusters.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use muster_api::set::ManifestWorkReplicaSet;
use muster_hub::register_cluster;
use serde_json::json;

use crate::support::figure::{Figure, Report};
use crate::support::hub::{self, Hub, cluster};
use crate::support::rounds::{exponent, median};
use crate::support::size::sized;
use crate::support::{fixtures, machine, servers, slow};

const SETS: [usize; 3] = [sized(100, 5), sized(1_000, 15), sized(10_000, 45)];
const CLUSTERS: usize = 3;
const ROUNDS: usize = sized(3, 1);
const LIMIT: Duration = Duration::from_secs(1800);
const STEPS: [&str; 2] = ["creating the sets", "a new cluster for all sets"];

#[allow(clippy::cast_precision_loss, reason = "10,000 at most")]
pub(crate) fn run() -> Result<()> {
    servers::block_on_for(LIMIT, async {
        let mut report = Report::start();
        let mut sizes = SETS.map(|sets| (sets, Vec::new()));
        for _ in 0..ROUNDS {
            for (sets, rounds) in &mut sizes {
                rounds.push(Box::pin(measure(*sets)).await?);
            }
        }
        for (step, name) in STEPS.into_iter().enumerate() {
            let mut points = Vec::new();
            for (sets, rounds) in &sizes {
                let rounds: Vec<_> = rounds.iter().map(|steps| steps[step]).collect();
                let (name, cpu) = (format!("CPU of {name}, {sets} sets"), median(&rounds));
                report.add(Figure::of_rounds(name, &rounds, "s"));
                points.push((*sets as f64, cpu));
            }
            let (name, growth) = (
                format!("growth of the CPU time of {name}"),
                exponent(&points),
            );
            let figure = Figure::new(name, growth, "exponent");
            report.add(figure);
        }
        Ok(())
    })
}

/// Returns the CPU seconds of each of [`STEPS`].
async fn measure(sets: usize) -> Result<[f64; 2]> {
    let hub = Hub::start(CLUSTERS).await?;
    let client = &hub.client;
    let create = async {
        for name in (0..sets).map(|n| format!("app-{n}")) {
            let template = fixtures::work_spec_of(&name, "default", 1);
            hub::add_placement(client, &name).await?;
            hub::add_set_for(client, &name, &template, &json!({"name": name})).await?;
        }
        Ok(())
    };
    let join = async { Ok(register_cluster(client, &cluster(CLUSTERS), &[].into()).await?) };
    let costs = [
        Box::pin(cpu_until_counted(client, create, sets, CLUSTERS)).await?,
        Box::pin(cpu_until_counted(client, join, sets, CLUSTERS + 1)).await?,
    ];
    hub.stop().await?;
    Ok(costs)
}

/// Runs `step`, and returns the CPU seconds until all `sets` have a work in all `clusters`.
async fn cpu_until_counted(
    client: &Client,
    step: impl Future<Output = Result<()>>,
    sets: usize,
    clusters: usize,
) -> Result<f64> {
    let before = machine::process_cpu();
    let api: Api<ManifestWorkReplicaSet> = Api::all(client.clone());
    let mut states = watcher(api, watcher::Config::default())
        .applied_objects()
        .boxed();
    let counted = async {
        let (mut done, wanted) = (HashSet::new(), i64::try_from(clusters)?);
        while done.len() < sets {
            let set = states.try_next().await?.context("the watch has ended")?;
            if set
                .status
                .as_ref()
                .is_some_and(|it| it.summary.updated == wanted)
            {
                done.insert(set.name_any());
            }
        }
        Ok(())
    };
    futures::try_join!(step, counted)?;
    let micros = u64::try_from(sized(1, 4_000))? * u64::try_from(sets * sets)?;
    slow::spin(Duration::from_micros(micros));
    Ok(machine::process_cpu().saturating_sub(before).as_secs_f64())
}
