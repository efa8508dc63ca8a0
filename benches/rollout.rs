//! P5: how long a replica set takes to reach N clusters, when it is new and when its template
//! changes, by strategy; and what that asks of the API server.
//!
//! The hub, its in-memory API and a fake agent for all clusters run in one process. The agent
//! immediately marks each work as applied and available. For the baseline, a bare client writes the
//! works instead of the hub, and the same agent answers. For the floor, that client also does what
//! any hub of actors must: it decodes each response, and watches the works on a worker that passes
//! each event to the actors' thread. For a Progressive rollout, it also waits for these events, so
//! that at most a tenth of the works is unanswered.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{ListParams, Patch, PatchParams, PostParams, Request, WatchEvent, WatchParams};
use kube::{Api, Client};
use muster_api::constants::{
    MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY as OWNER,
    MANIFEST_WORK_REPLICA_SET_PLACEMENT_NAME_LABEL_KEY as PLACEMENT,
    ROLLOUT_STARTED_ANNOTATION as STARTED,
};
use muster_api::metadata::without_managed_fields;
use muster_api::work::{ManifestWorkStatus, RawManifestWork};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::support::figure::{Figure, Report};
use crate::support::hub::{self, Hub, SET, cluster};
use crate::support::instant_agents::{CONCURRENCY, InstantAgents};
use crate::support::requests::Requests;
use crate::support::rounds::{Ratio, exponent, median};
use crate::support::size::sized;
use crate::support::{bare_agent, fixtures, machine, servers, slow};

/// Numbers of clusters, and of rounds.
const SIZES: [(usize, usize); 3] = [
    (sized(1_000, 10), sized(5, 1)),
    (sized(5_000, 20), sized(3, 1)),
    (sized(10_000, 40), sized(3, 1)),
];
const LIMIT: Duration = Duration::from_secs(900);
const WAIT_TIMEOUT: Duration = Duration::from_secs(300);
/// The goal: at most this many requests of the hub for each cluster that gets a template.
const MAX_REQUESTS: f64 = 1.1;
/// The goal: at most this many times as long as the bare writes.
const MAX_OF_BARE: f64 = 1.1;
/// The goal: at most this exponent of the time over clusters.
const MAX_EXPONENT: f64 = 1.05;

const FLOOR: &str =
    "the same writes, and a bare watch that passes its events to the actors' thread";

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

    /// Returns how many works may be unanswered at a time.
    const fn window(self, clusters: usize) -> usize {
        match self {
            Self::All => clusters,
            Self::Progressive => clusters / 10,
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
        let mut all = [Vec::new(), Vec::new()];
        for strategy in [Strategy::All, Strategy::Progressive] {
            let (mut points, mut floor_points) = (Vec::new(), Vec::new());
            for (clusters, rounds) in SIZES {
                let [mut new, mut changed] = [Vec::new(), Vec::new()];
                for _ in 0..rounds {
                    let runs = roll_out(strategy, clusters).await?;
                    let [creates, patches] = bare_writes(clusters, None).await?;
                    let floors = bare_writes(clusters, Some(strategy)).await?;
                    new.push((runs.0, [creates, floors[0]]));
                    changed.push((runs.1, [patches, floors[1]]));
                }
                add_figures(&mut report, strategy, clusters, "new", &new);
                let millis = add_figures(&mut report, strategy, clusters, "changed", &changed);
                let floors: Vec<_> = changed.iter().map(|(_, [_, floor])| *floor).collect();
                #[allow(clippy::cast_precision_loss, reason = "at most 10,000")]
                let clusters = clusters as f64;
                points.push((clusters, millis));
                floor_points.push((clusters, median(&floors)));
                all[0].extend(new);
                all[1].extend(changed);
            }
            let what = format!(
                "growth of the time of a change over clusters, {}",
                strategy.name()
            );
            let value = exponent(&points);
            report.add(
                Figure::new("P5", what, value, "")
                    .met_in_full(value <= MAX_EXPONENT)
                    .floor(MAX_EXPONENT, exponent(&floor_points), FLOOR)
                    .params(json!({"clusters": SIZES.map(|(clusters, _)| clusters)})),
            );
        }
        add_overall(&mut report, "new", &all[0]);
        add_overall(&mut report, "changed", &all[1]);
        Ok(())
    })
}

/// Reports the median over all sizes and strategies. The few rounds of one size vary too much to
/// tell whether the floor is above the target.
fn add_overall(report: &mut Report, what: &str, rounds: &[(Run, [f64; 2])]) {
    let ours: Vec<_> = rounds.iter().map(|(run, _)| run.millis).collect();
    let [bare, floors] = [0, 1].map(|at| rounds.iter().map(|it| it.1[at]).collect::<Vec<_>>());
    let [ours, floor] = [ours, floors].map(|millis| Ratio::of(&millis, &bare).median);
    let name = format!("{what} set beside bare writes, all sizes and strategies");
    report.add(
        Figure::new("P5", name, ours, "times")
            .met_in_full(ours <= MAX_OF_BARE)
            .floor(MAX_OF_BARE, floor, FLOOR)
            .params(json!({"rounds": rounds.len()})),
    );
}

/// Rolls out a set, and then a second template.
async fn roll_out(strategy: Strategy, clusters: usize) -> Result<(Run, Run)> {
    let hub = Hub::start(clusters).await?;
    let agents = InstantAgents::start(hub.client.clone(), status);
    let [first, second] = ["web", "other"].map(|name| fixtures::work_spec(name, "default"));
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
/// With a strategy, this is the floor, and otherwise the baseline.
async fn bare_writes(clusters: usize, strategy: Option<Strategy>) -> Result<[f64; 2]> {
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
        "spec": fixtures::work_spec("other", "default")});
    let mut millis = [0.0; 2];
    for (generation, millis) in (1..).zip(&mut millis) {
        let watches = strategy.is_some();
        let window = strategy.map_or(clusters, |strategy| strategy.window(clusters));
        let window = Arc::new(Semaphore::new(window));
        let mut answers = None;
        if watches {
            let window = Arc::clone(&window);
            answers = Some(watch_answers(client.clone(), generation, clusters, window).await?);
        }
        let started = machine::gate_clock();
        let write = async |index| -> Result<()> {
            window.acquire().await?.forget();
            let works: Api<RawManifestWork> = Api::namespaced(client.clone(), &cluster(index));
            let works = Request::new(works.resource_url());
            let request = if generation == 1 {
                works.create(&PostParams::default(), serde_json::to_vec(&work)?)?
            } else {
                works.patch("web", &PatchParams::default(), &Patch::Merge(&change))?
            };
            let client = client.clone();
            let write = tokio::spawn(async move {
                let response = client.request_text(request).await?;
                if watches {
                    serde_json::from_str::<Answer>(&response)?;
                }
                anyhow::Ok(())
            });
            write.await??;
            Ok(())
        };
        stream::iter((0..clusters).map(write))
            .buffer_unordered(CONCURRENCY)
            .try_collect::<()>()
            .await?;
        agents.have_written(generation * clusters).await?;
        if let Some(answers) = answers {
            answers.await??;
        }
        *millis = machine::millis(machine::gate_clock().saturating_sub(started));
    }
    Ok(millis)
}

/// The least that a hub reads of a work.
#[derive(Clone, Deserialize)]
struct Answer {
    #[serde(rename = "metadata", deserialize_with = "without_managed_fields")]
    _metadata: ObjectMeta,
    #[serde(default)]
    status: ManifestWorkStatus,
}

/// Starts a task that ends when it has seen this many works with a status for `generation`. Each
/// adds a permit to `window`.
async fn watch_answers(
    client: Client,
    generation: usize,
    works: usize,
    window: Arc<Semaphore>,
) -> Result<JoinHandle<Result<()>>> {
    let api: Api<RawManifestWork> = Api::all(client.clone());
    let list = api.list_metadata(&ListParams::default().limit(1)).await?;
    let version = list.metadata.resource_version.unwrap_or_default();
    let request = Request::new(api.resource_url()).watch(&WatchParams::default(), &version)?;
    let generation = Some(i64::try_from(generation)?);
    let is_answer = move |event: &WatchEvent<Answer>| {
        let WatchEvent::Modified(Answer { status, .. }) = event else {
            return false;
        };
        let mut conditions = status.conditions.iter();
        conditions.any(|condition| condition.observed_generation == generation)
    };
    let mut events = bare_agent::watch_events(&client, request).await?;
    let (sender, mut received) = mpsc::channel(1_000);
    let watch = AbortOnDropHandle::new(tokio::spawn(async move {
        while let Some(Ok(event)) = events.next().await
            && sender.send(is_answer(&event)).await.is_ok()
        {}
    }));
    Ok(actix::spawn(async move {
        let (_watch, mut seen) = (watch, 0);
        while seen < works {
            if received.recv().await.context("the watch has ended")? {
                seen += 1;
                window.add_permits(1);
            }
        }
        Ok(())
    }))
}

/// Reports rounds of a rollout, its baseline and its floor. Returns the rollout's median time.
fn add_figures(
    report: &mut Report,
    strategy: Strategy,
    clusters: usize,
    what: &str,
    rounds: &[(Run, [f64; 2])],
) -> f64 {
    let ours: Vec<_> = rounds.iter().map(|(run, _)| run.millis).collect();
    let [bare, floors] = [0, 1].map(|at| rounds.iter().map(|it| it.1[at]).collect::<Vec<_>>());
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
        Figure::new(
            "P5",
            format!("{what} set to {clusters} clusters, {name}"),
            median(&ours),
            "ms",
        )
        .in_rounds(
            median(&bare),
            "bare writes of as many works, same agents",
            ratio,
        )
        .met_in_full(ratio.median * MAX_OF_BARE >= 1.0)
        .floor(MAX_OF_BARE * median(&bare), median(&floors), FLOOR)
        .params(params.clone()),
    );
    let name = format!("writes of the hub for each of {clusters} clusters, {what} set, {name}");
    report.add(
        Figure::new("P5", name, each, "")
            .met(each <= MAX_REQUESTS)
            .params(params),
    );
    median(&ours)
}
