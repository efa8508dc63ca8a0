//! How long a replica set takes to reach N clusters, when it is new and when its template
//! changes, by strategy; and what that asks of the API server.
//!
//! The hub, its in-memory API and a fake agent for all clusters run in one process. The agent
//! immediately marks each work as applied and available. For the baseline, a bare client writes the
//! works instead of the hub, and the same agent answers.

use std::time::Duration;

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams, Request};
use muster_api::constants::{
    MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY as OWNER,
    MANIFEST_WORK_REPLICA_SET_PLACEMENT_NAME_LABEL_KEY as PLACEMENT,
};
use muster_api::work::RawManifestWork;
use muster_contract::annotations::ROLLOUT_STARTED_ANNOTATION as STARTED;
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::support::figure::{Figure, Report};
use crate::support::hub::{self, Hub, SET, cluster};
use crate::support::instant_agents::{CONCURRENCY, InstantAgents};
use crate::support::requests::Requests;
use crate::support::rounds::{Ratio, exponent, median};
use crate::support::size::sized;
use crate::support::{fixtures, machine, servers, slow};

/// Numbers of clusters, and of rounds.
const SIZES: [(usize, usize); 3] = [
    (sized(1_000, 10), sized(5, 1)),
    (sized(5_000, 20), sized(3, 1)),
    (sized(10_000, 40), sized(3, 1)),
];
const LIMIT: Duration = Duration::from_secs(900);
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);

/// How the set rolls out.
#[derive(Clone, Copy)]
enum Strategy {
    All,
    /// A tenth at a time.
    Progressive,
}

impl Strategy {
    const fn name(self) -> &'static str {
        match self {
            Self::All => "All",
            Self::Progressive => "Progressive with 10 % at a time",
        }
    }

    fn of_api(self) -> Value {
        match self {
            Self::All => json!({"type": "All"}),
            Self::Progressive => {
                json!({"type": "Progressive", "progressive": {"maxConcurrency": "10%"}})
            }
        }
    }
}

/// One rollout.
struct Run {
    millis: f64,
    requests: Requests,
    /// Those of the agents among them.
    of_agents: u64,
}

pub(crate) fn run() -> Result<()> {
    servers::block_on_for(LIMIT, async {
        let mut report = Report::start();
        for strategy in [Strategy::All, Strategy::Progressive] {
            let mut points = Vec::new();
            for (clusters, rounds) in SIZES {
                let [mut new, mut changed] = [Vec::new(), Vec::new()];
                for _ in 0..rounds {
                    let runs = roll_out(strategy, clusters).await?;
                    let [creates, patches] = bare_writes(clusters).await?;
                    new.push((runs.0, creates));
                    changed.push((runs.1, patches));
                }
                add_figures(&mut report, strategy, clusters, "new", &new);
                let millis = add_figures(&mut report, strategy, clusters, "changed", &changed);
                #[allow(clippy::cast_precision_loss, reason = "at most 10,000")]
                let clusters = clusters as f64;
                points.push((clusters, millis));
            }
            let what = format!(
                "growth of the time of a change over clusters, {}",
                strategy.name()
            );
            let value = exponent(&points);
            report.add(
                Figure::new(what, value, "")
                    .params(json!({"clusters": SIZES.map(|(clusters, _)| clusters)})),
            );
        }
        Ok(())
    })
}

/// Rolls out a set, and then a second template.
async fn roll_out(strategy: Strategy, clusters: usize) -> Result<(Run, Run)> {
    let hub = Hub::start(clusters).await?;
    let agents = InstantAgents::start(hub.client.clone(), status);
    let first = fixtures::work_spec("web", "default");
    let second = fixtures::with_tag(first.clone(), 1);
    let strategy = strategy.of_api();
    let new = time(
        &hub,
        &agents,
        hub::create_set_by(&hub.client, &first, &strategy),
    )
    .await?;
    let change = time(
        &hub,
        &agents,
        hub::change_template(&hub.client, SET, &second),
    )
    .await?;
    // Otherwise the baseline would pay for fresh pages, and the next hub would reuse them.
    drop(agents);
    hub.stop().await?;
    Ok((new, change))
}

/// Runs `begin` and waits until the set says that it is rolled out.
async fn time(
    hub: &Hub,
    agents: &InstantAgents,
    begin: impl Future<Output = Result<()>>,
) -> Result<Run> {
    let (before, written) = (Requests::of_embedded("", &hub.api), agents.written());
    let started = machine::gate_clock();
    begin.await?;
    slow::spin(Duration::from_millis(500));
    let rolled_out = hub::until_set(&hub.client, SET, hub::is_rolled_out);
    timeout(WAIT_TIMEOUT, rolled_out)
        .await
        .context("the set was not rolled out")??;
    Ok(Run {
        millis: machine::millis(machine::gate_clock().saturating_sub(started)),
        requests: Requests::of_embedded("", &hub.api).since(&before),
        of_agents: (agents.written() - written).try_into()?,
    })
}

fn status(generation: i64) -> Value {
    let condition = |kind| {
        json!({"type": kind, "status": "True", "observedGeneration": generation, "reason": "R",
            "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"})
    };
    json!({"status": {"conditions": [condition("Applied"), condition("Available")]}})
}

/// Returns the milliseconds until this many new works have a status, and then as many changed ones.
async fn bare_writes(clusters: usize) -> Result<[f64; 2]> {
    let client = servers::hub_api().await?.client();
    let namespaces: Api<Namespace> = Api::all(client.clone());
    for index in 0..clusters {
        let namespace = serde_json::from_value(json!({"metadata": {"name": cluster(index)}}))?;
        namespaces
            .create(&PostParams::default(), &namespace)
            .await?;
    }
    let mut agents = InstantAgents::start(client.clone(), status);
    let work = json!({
        "apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
        "metadata": {"name": "web", "annotations": {STARTED: "2026-01-01T00:00:00Z"},
            "labels": {OWNER: "default.web", PLACEMENT: "all"}},
        "spec": fixtures::work_spec("web", "default")});
    let change = json!({"metadata": {"annotations": {STARTED: "2026-01-02T00:00:00Z"}},
        "spec": fixtures::with_tag(fixtures::work_spec("web", "default"), 1)});
    let mut millis = [0.0; 2];
    for (generation, millis) in (1..).zip(&mut millis) {
        let started = machine::gate_clock();
        let write = async |index| -> Result<()> {
            let works: Api<RawManifestWork> = Api::namespaced(client.clone(), &cluster(index));
            let works = Request::new(works.resource_url());
            let request = if generation == 1 {
                works.create(&PostParams::default(), serde_json::to_vec(&work)?)?
            } else {
                works.patch("web", &PatchParams::default(), &Patch::Merge(&change))?
            };
            let client = client.clone();
            tokio::spawn(async move { client.request_text(request).await }).await??;
            Ok(())
        };
        stream::iter((0..clusters).map(write))
            .buffer_unordered(CONCURRENCY)
            .try_collect::<()>()
            .await?;
        agents.have_written(generation * clusters).await?;
        *millis = machine::millis(machine::gate_clock().saturating_sub(started));
    }
    Ok(millis)
}

/// Reports rounds of a rollout and of its baseline. Returns the rollout's median time.
fn add_figures(
    report: &mut Report,
    strategy: Strategy,
    clusters: usize,
    what: &str,
    rounds: &[(Run, f64)],
) -> f64 {
    let ours: Vec<_> = rounds.iter().map(|(run, _)| run.millis).collect();
    let bare: Vec<_> = rounds.iter().map(|(_, bare)| *bare).collect();
    let (run, _) = &rounds[0];
    let of_hub = run
        .requests
        .count(|kind| !kind.reads())
        .saturating_sub(run.of_agents);
    #[allow(clippy::cast_precision_loss, reason = "no bench makes 2^52 requests")]
    let each = of_hub as f64 / clusters as f64;
    let (name, ratio) = (strategy.name(), Ratio::of(&bare, &ours));
    let params = json!({"clusters": clusters, "strategy": name, "requests": run.requests.params(),
        "writes_of_agents": run.of_agents, "writes_at_a_time": CONCURRENCY});
    report.add(
        Figure::of_rounds(
            format!("{what} set to {clusters} clusters, {name}"),
            &ours,
            "ms",
        )
        .in_rounds(
            median(&bare),
            "bare writes of as many works, same agents",
            ratio,
        )
        .params(params.clone()),
    );
    let name = format!("writes of the hub for each of {clusters} clusters, {what} set, {name}");
    report.add(Figure::new(name, each, "").params(params));
    median(&ours)
}
