//! The top of the scale, from 10,000 to a million works in one process.
//!
//! Ten replica sets select all clusters. The hub runs in a process of its own with durable storage,
//! together with a fake agent for all clusters. It is then restarted after a status has changed, and
//! must show that status. A last process deletes a set.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};
use kube::api::{DeleteParams, ListParams};
use kube::runtime::wait::await_condition;
use kube::runtime::wait::conditions::is_deleted;
use kube::{Api, Client, ResourceExt};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::RawManifestWork;
use muster_apiserver::Storage;
use muster_hub::register_cluster;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::support::figure::{Figure, Report};
use crate::support::fixtures::VALUE;
use crate::support::hub::{self, Hub, SET, cluster};
use crate::support::instant_agents::{self, CONCURRENCY, InstantAgents};
use crate::support::machine::Calibration;
use crate::support::process::Process;
use crate::support::rounds::{exponent, median};
use crate::support::size::{SMOKE_RUN, sized};
use crate::support::{fixtures, machine, servers, slow};

/// The program's argument that makes it the hub.
pub(crate) const HUB: &str = "scale_hub";

const SETS: usize = sized(10, 2);
const CLUSTERS: [usize; 3] = [sized(1_000, 10), sized(10_000, 30), sized(100_000, 90)];
/// The runs, as indexes of [`CLUSTERS`]. Steps of the smallest size can take less than a second, and
/// weigh as much in an exponent as those of the largest. So it runs five times, around the others.
const ORDER: &[usize] = if SMOKE_RUN {
    &[0, 1, 2]
} else {
    &[0, 1, 0, 0, 2, 0, 0]
};
const CONTROL: &str = "linear work at the machine's speed during these steps";
/// The restarts of the middle size. The others have one.
const RESTARTS: usize = sized(7, 2);
const LIMIT: Duration = Duration::from_secs(3600);
const STEPS: [&str; 6] = [
    "registering the clusters",
    "the first rollout of all sets",
    "a new status from every cluster",
    "a changed template",
    "a restart",
    "the deletion of a set",
];

/// The cost of one step.
#[derive(Clone, Copy, Serialize, Deserialize)]
struct Cost {
    seconds: f64,
    cpu_seconds: f64,
    /// The most memory of the process so far.
    peak_mb: f64,
    /// The [`Calibration`] during the step.
    calibration_us: f64,
}

fn restarts(clusters: usize) -> usize {
    if clusters == CLUSTERS[1] { RESTARTS } else { 1 }
}

/// Returns the costs of all [`STEPS`] at one size.
async fn run_size(clusters: usize) -> Result<Vec<Cost>> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("hub.redb");
    let run = async |phase: &str| -> Result<Vec<Cost>> {
        let mut hub =
            Process::start(&[HUB, phase, &file.to_string_lossy(), &clusters.to_string()])?;
        let costs = hub.answer().await?;
        hub.kill().await?;
        Ok(costs)
    };
    let mut costs = run("fill").await?;
    let mut rounds = Vec::new();
    for round in 0..restarts(clusters) {
        rounds.extend(run(&round.to_string()).await?);
    }
    costs.push(typical(&rounds));
    costs.extend(run("delete").await?);
    Ok(costs)
}

#[allow(clippy::cast_precision_loss, reason = "a million at most")]
pub(crate) fn run() -> Result<()> {
    servers::block_on_for(LIMIT, async {
        let mut report = Report::start();
        let mut runs = [const { Vec::new() }; CLUSTERS.len()];
        for &size in ORDER {
            runs[size].push(run_size(CLUSTERS[size]).await?);
        }
        let mut sizes = Vec::new();
        for (clusters, runs) in CLUSTERS.into_iter().zip(&runs) {
            let works = (clusters * SETS) as f64;
            let costs = typical_steps(runs);
            add_size(&mut report, clusters, &costs);
            sizes.push((works, costs));
        }
        for (step, name) in STEPS.into_iter().enumerate() {
            let cpu = points(&sizes, |costs| costs[step].cpu_seconds);
            let speeds = points(&sizes, |costs| costs[step].calibration_us);
            let figure = growth(&format!("the CPU time of {name}"), &cpu)
                .control(1.0 + exponent(&speeds), CONTROL)
                .params(json!({"calibration_us_by_works": speeds}));
            report.add(figure);
        }
        report.add(growth("the peak memory", &points(&sizes, peak_mb)));
        Ok(())
    })
}

fn points(sizes: &[(f64, Vec<Cost>)], of: impl Fn(&[Cost]) -> f64) -> Vec<(f64, f64)> {
    sizes
        .iter()
        .map(|(works, costs)| (*works, of(costs)))
        .collect()
}

fn growth(what: &str, points: &[(f64, f64)]) -> Figure {
    let growth = exponent(points);
    Figure::new(format!("growth of {what}"), growth, "exponent").params(json!({"by_works": points}))
}

fn peak_mb(costs: &[Cost]) -> f64 {
    costs.iter().map(|cost| cost.peak_mb).fold(0.0, f64::max)
}

/// Returns the median times of several rounds, and the most memory.
fn typical(rounds: &[Cost]) -> Cost {
    let median_of = |part: fn(&Cost) -> f64| median(&rounds.iter().map(part).collect::<Vec<_>>());
    Cost {
        seconds: median_of(|cost| cost.seconds),
        cpu_seconds: median_of(|cost| cost.cpu_seconds),
        peak_mb: peak_mb(rounds),
        calibration_us: median_of(|cost| cost.calibration_us),
    }
}

/// Returns the [`typical`] cost of each step.
fn typical_steps(runs: &[Vec<Cost>]) -> Vec<Cost> {
    let rounds = |step: usize| -> Vec<Cost> { runs.iter().map(|run| run[step]).collect() };
    (0..STEPS.len())
        .map(|step| typical(&rounds(step)))
        .collect()
}

fn add_size(report: &mut Report, clusters: usize, costs: &[Cost]) {
    let size = format!("{} works in {clusters} clusters", clusters * SETS);
    for (step, cost) in STEPS.into_iter().zip(costs) {
        let figure = Figure::new(format!("{step}, {size}"), cost.seconds, "s");
        report.add(figure.params(json!({"cpu_s": cost.cpu_seconds, "peak_mb": cost.peak_mb})));
        if step == STEPS[4] && clusters == CLUSTERS[1] {
            let name = format!("peak memory of {step}, {size}");
            report.add(Figure::new(name, cost.peak_mb, "MB"));
        }
    }
    report.add(Figure::new(
        format!("peak memory, {size}"),
        peak_mb(costs),
        "MB",
    ));
}

/// Runs `scale_hub PHASE FILE CLUSTERS`, and prints the cost of each step. The phase is `fill`,
/// `delete` or the number of a restart.
pub(crate) fn run_hub() -> Result<()> {
    let arguments: Vec<_> = std::env::args()
        .skip_while(|arg| arg != HUB)
        .skip(1)
        .collect();
    let [phase, file, clusters] = &arguments[..] else {
        bail!("unexpected arguments: {arguments:?}");
    };
    let (storage, clusters) = (Storage::Redb(PathBuf::from(file)), clusters.parse()?);
    servers::block_on_for(LIMIT, async {
        let costs = match phase.as_str() {
            "fill" => Box::pin(fill(storage, clusters)).await?,
            "delete" => vec![Box::pin(delete_set(storage, clusters)).await?],
            round => {
                let restart = restart(storage, clusters, round.parse()?).map_ok(drop);
                vec![measure(Box::pin(restart)).await?]
            }
        };
        println!("{}", serde_json::to_string(&costs)?);
        // The parent kills it, which is faster than freeing everything.
        std::future::pending().await
    })
}

#[allow(clippy::cast_precision_loss, reason = "no machine has that much")]
async fn measure(step: impl Future<Output = Result<()>>) -> Result<Cost> {
    let (started, cpu) = (Instant::now(), machine::process_cpu());
    let (calibration, sampling) = Calibration::during(Box::pin(step)).await?;
    slow::spin(Duration::from_millis(100));
    Ok(Cost {
        seconds: started.elapsed().as_secs_f64(),
        cpu_seconds: machine::process_cpu()
            .saturating_sub(cpu + sampling)
            .as_secs_f64(),
        peak_mb: machine::peak_kib()? as f64 * 1.024e-3,
        calibration_us: calibration.now,
    })
}

fn status(generation: i64) -> Value {
    json!({"status": fixtures::event_status(generation)})
}

fn shows(set: &ManifestWorkReplicaSet, sum: usize) -> bool {
    let objects = set.status.iter().flat_map(|status| &status.feedback);
    let mut values = objects.flat_map(|object| &object.values);
    values.any(|value| value.name == VALUE && value.sum == sum.try_into().ok())
}

/// Runs a task for each cluster.
async fn for_each_cluster<F>(clusters: usize, task: impl Fn(String) -> F) -> Result<()>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let tasks = (0..clusters).map(|index| tokio::spawn(task(cluster(index))));
    let results = stream::iter(tasks).buffer_unordered(CONCURRENCY);
    results.map(|result| result?).try_collect().await
}

/// Returns the name of the first set's works.
async fn work_name(client: &Client) -> Result<String> {
    let works: Api<RawManifestWork> = Api::namespaced(client.clone(), &cluster(0));
    let works = works.list(&ListParams::default()).await?;
    let mut names = works.iter().map(ResourceExt::name_any);
    names
        .find(|name| name.starts_with(SET))
        .context("the set has no work")
}

/// Gives the work of this name in each cluster another number of ready replicas.
async fn report_everywhere(client: &Client, clusters: usize, name: &str, ready: i64) -> Result<()> {
    for_each_cluster(clusters, |cluster| {
        let (client, name) = (client.clone(), name.to_owned());
        async move {
            instant_agents::report(client, &cluster, &name, &fixtures::status_patch_with(ready))
                .await
        }
    })
    .await
}

async fn fill(storage: Storage, clusters: usize) -> Result<Vec<Cost>> {
    let hub = Hub::on(servers::hub_api_in(storage).await?);
    let client = &hub.client;
    let _agents = InstantAgents::start(client.clone(), status);
    let register = for_each_cluster(clusters, |cluster| {
        let client = client.clone();
        async move { Ok(register_cluster(&client, &cluster, &[].into()).await?) }
    });
    let mut costs = vec![measure(register).await?];

    let template = |name: &str| fixtures::work_spec_of(name, "default", 1);
    let first_rollout = async {
        hub::create_set(client, &template(SET)).await?;
        hub::until_set(client, SET, |set| shows(set, 3 * clusters)).await?;
        for name in (1..SETS).map(|number| format!("other-{number}")) {
            hub::add_set(client, &name, &template(&name), &json!({"type": "All"})).await?;
            hub::until_set(client, &name, |set| shows(set, 3 * clusters)).await?;
        }
        Ok(())
    };
    costs.push(measure(first_rollout).await?);

    let name = work_name(client).await?;
    let wave = async {
        report_everywhere(client, clusters, &name, 2).await?;
        hub::until_set(client, SET, |set| shows(set, 2 * clusters)).await
    };
    costs.push(measure(wave).await?);

    let change = async {
        let next = fixtures::with_tag(template("other-1"), 1);
        hub::change_template(client, "other-1", &next).await?;
        hub::until_set(client, "other-1", hub::is_rolled_out).await
    };
    costs.push(measure(change).await?);
    Ok(costs)
}

async fn restart(storage: Storage, clusters: usize, round: usize) -> Result<Hub> {
    let api = servers::hub_api_in(storage).await?;
    let name = work_name(&api.client()).await?;
    // The stored status of the set is now out of date.
    instant_agents::report(
        api.client(),
        &cluster(round),
        &name,
        &fixtures::status_patch_with(3),
    )
    .await?;
    let hub = Hub::on(api);
    hub::until_set(&hub.client, SET, |set| shows(set, 2 * clusters + round + 1)).await?;
    Ok(hub)
}

async fn delete_set(storage: Storage, clusters: usize) -> Result<Cost> {
    let hub = restart(storage, clusters, restarts(clusters)).await?;
    let sets: Api<ManifestWorkReplicaSet> = Api::namespaced(hub.client.clone(), "default");
    let uid = sets.get(SET).await?.uid().context("the set has no UID")?;
    measure(async {
        sets.delete(SET, &DeleteParams::default()).await?;
        await_condition(sets.clone(), SET, is_deleted(&uid)).await?;
        Ok(())
    })
    .await
}
