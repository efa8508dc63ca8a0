//! What watch rules cost: the way from a rule to its watch, a restart of watches, and an event.
//!
//! - A rule created until the sink has its first event, and deleted until the watch is closed, as the
//!   server counts. Baseline, alternating: the debounce, and then a bare list, or a bare watch dropped.
//! - Ten changes at once: how many restarts. Baseline: the same changes one after the other, without
//!   the debounce.
//! - A restart of 50 types with 100 objects each without the debounce: from a rule that changes until
//!   every watch has listed again. Baseline, alternating: 50 bare lists of the same.
//! - An agent of its own, over HTTPS: CPU of an event up to the sink's file, compared with a process with a
//!   bare watch that decodes the same; memory after 1,000 restarts, compared with that after the first 100.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use futures::{StreamExt, TryStreamExt, stream};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ListParams, Patch, PatchParams, PostParams, WatchParams};
use kube::{Api, Client};
use muster_apiserver::ApiServer;
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::support::agent::{Agent, EVENTS_FILE, Servers};
use crate::support::figure::{Figure, Report};
use crate::support::machine::millis;
use crate::support::rounds::{Ratio, median, slope};
use crate::support::ruled::{self, NAMESPACE, RuleAgent, delete_rule, plural, put_rule, watched};
use crate::support::size::{lasting, sized};
use crate::support::watcher::{Watcher, object_name};
use crate::support::{fixtures, servers, slow};

const ROUNDS: usize = sized(7, 2);
const DEBOUNCE: Duration = lasting(2_000, 400);
/// Rounds that the debounce makes long.
const LONG_ROUNDS: usize = sized(5, 1);
/// Changes of rules at once.
const AT_ONCE: usize = 10;
const TYPES: usize = sized(50, 5);
const OBJECTS: usize = sized(100, 10);
/// Types and restarts over which memory is looked at, in this many steps.
const KEPT: usize = 10;
const RESTARTS: usize = sized(1_000, 20);
const STEPS: usize = 10;
/// Objects that change once in each round.
const CHANGED: usize = sized(1_000, 50);
const CONCURRENCY: usize = 16;
/// The default watch limit in these benchmarks.
const WATCHES: usize = 50;
const NEVER: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// The time for a closed watch to free its slot.
const CLOSE_DELAY: Duration = Duration::from_millis(600);
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
const LIMIT: Duration = Duration::from_secs(900);

pub(crate) fn run() -> Result<()> {
    let mut report = Report::start();
    servers::block_on_for(LIMIT, async {
        follow(&mut report).await?;
        at_once(&mut report).await?;
        for watches in [4 * TYPES, TYPES] {
            restart(&mut report, watches).await?;
        }
        apart(&mut report).await
    })
}

async fn since(begin: Instant, done: impl Future<Output = Result<()>>) -> Result<f64> {
    done.await?;
    Ok(millis(begin.elapsed()))
}

/// From a rule to its first event, and from its end to the end of its watch.
async fn follow(report: &mut Report) -> Result<()> {
    const MAPS: &str = "configmaps";
    // The injected slowdown.
    let debounce = if slow::injected() { 3 } else { 1 } * DEBOUNCE;
    let mut ruled = RuleAgent::start(ruled::cluster(0, 0).await?, debounce, WATCHES).await?;
    let maps: Api<ConfigMap> = Api::namespaced(ruled.client.clone(), NAMESPACE);
    let map = serde_json::from_value(fixtures::config_map("map", NAMESPACE))?;
    maps.create(&PostParams::default(), &map).await?;
    let closed = |api: &ApiServer| !api.stats().watches.contains_key(MAPS);
    let (mut first, mut bare_first) = (Vec::new(), Vec::new());
    let (mut end, mut bare_end) = (Vec::new(), Vec::new());
    // One extra round to warm up.
    for round in 0..=LONG_ROUNDS {
        let begin = Instant::now();
        put_rule(&ruled.client, "maps", &[MAPS.to_owned()]).await?;
        let delivered = tokio::time::timeout(WAIT_TIMEOUT, ruled.delivered.recv()).await;
        let event = delivered.context("no event")?.context("no agent")?;
        let to_first = millis(begin.elapsed());
        ensure!(&*event.key.name == "map", "an event of {}", event.key);
        // Wait for the watch, or one that is not open yet would look closed.
        ruled.until("the watch", |api| !closed(api)).await?;
        let begin = Instant::now();
        delete_rule(&ruled.client, "maps").await?;
        let to_end = since(begin, ruled.until("the end of the watch", closed)).await?;
        if round == 0 {
            continue;
        }
        first.push(to_first);
        end.push(to_end);
        let begin = Instant::now();
        sleep(DEBOUNCE).await;
        let list = maps.list(&ListParams::default()).await?;
        bare_first.push(millis(begin.elapsed()));
        let version = list.metadata.resource_version.context("no version")?;
        let watch = maps.watch(&WatchParams::default(), &version).await?.boxed();
        let begin = Instant::now();
        sleep(DEBOUNCE).await;
        drop(watch);
        bare_end.push(since(begin, ruled.until("the end of the watch", closed)).await?);
    }
    ruled.end().await?;
    for (name, ours, baselines, is) in [
        (
            "a rule created until the sink has its first event",
            first,
            bare_first,
            "the debounce, then a bare list, alternating",
        ),
        (
            "a rule deleted until its watch is closed",
            end,
            bare_end,
            "the debounce, then a bare watch dropped, alternating",
        ),
    ] {
        let slowest = ours.iter().copied().fold(0.0, f64::max);
        let ratio = Ratio::of(&baselines, &ours);
        report.add(
            Figure::of_rounds(name, &ours, "ms")
                .in_rounds(median(&baselines), is, ratio)
                .params(json!({"debounce_ms": millis(debounce), "slowest_ms": slowest})),
        );
    }
    Ok(())
}

/// Counts the restarts caused by ten changes that each add a type.
async fn restarts_by(debounce: Duration, one_by_one: bool) -> Result<u64> {
    let types = KEPT + AT_ONCE;
    let ruled = RuleAgent::start(ruled::cluster(types, 1).await?, debounce, WATCHES).await?;
    let kept: Vec<String> = (0..KEPT).map(plural).collect();
    put_rule(&ruled.client, "kept", &kept).await?;
    let open = |to: usize| {
        let all = move |api: &ApiServer| watched(api, 0..to).iter().all(|times| *times > 0);
        ruled.until("watches", all)
    };
    open(KEPT).await?;
    sleep(2 * debounce + CLOSE_DELAY).await;
    let before = watched(&ruled.api, 0..1);
    for number in KEPT..types {
        let name = format!("rule-{number}");
        put_rule(&ruled.client, &name, &[plural(number)]).await?;
        if one_by_one {
            open(number + 1).await?;
            sleep(CLOSE_DELAY).await;
        }
    }
    open(types).await?;
    sleep(2 * debounce + CLOSE_DELAY).await;
    let after = watched(&ruled.api, 0..1);
    ruled.end().await?;
    Ok(after[0] - before[0])
}

#[allow(clippy::cast_precision_loss, reason = "a few restarts")]
async fn at_once(report: &mut Report) -> Result<()> {
    // The injected slowdown waits after each change.
    let ours = restarts_by(DEBOUNCE, slow::injected()).await?;
    let each = restarts_by(Duration::ZERO, true).await?;
    let name = format!("restarts by {AT_ONCE} changes of rules at once");
    report.add(
        Figure::new(name, ours as f64, "restarts")
            .below(
                each as f64,
                "the same changes one by one, without the debounce, same run",
            )
            .params(json!({"changes": AT_ONCE, "debounce_ms": millis(DEBOUNCE)})),
    );
    Ok(())
}

/// Restarts all watches by a rule that wants another type each time.
struct Restarts<'a> {
    api: &'a ApiServer,
    client: Client,
    /// Types that stay.
    kept: usize,
    turn: usize,
}

impl<'a> Restarts<'a> {
    /// Watches `kept` types, plus one of two others.
    async fn new(api: &'a ApiServer, kept: usize) -> Result<Self> {
        let client = api.client();
        let names: Vec<String> = (0..kept).map(plural).collect();
        put_rule(&client, "kept", &names).await?;
        put_rule(&client, "turn", &[plural(kept)]).await?;
        let all = |api: &ApiServer| watched(api, 0..=kept).iter().all(|times| *times > 0);
        ruled::until(api, "watches", all).await?;
        sleep(CLOSE_DELAY).await;
        Ok(Self {
            api,
            client,
            kept,
            turn: 0,
        })
    }

    /// Restarts once, and waits until every watch request has been sent again.
    async fn once(&mut self) -> Result<()> {
        self.turn += 1;
        let turn = self.kept + self.turn % 2;
        let types = || (0..self.kept).chain([turn]);
        let before = watched(self.api, types());
        put_rule(&self.client, "turn", &[plural(turn)]).await?;
        let all = |api: &ApiServer| {
            let now = watched(api, types());
            now.iter().zip(&before).all(|(now, before)| now > before)
        };
        ruled::until(self.api, "a restart", all).await
    }
}

async fn restart(report: &mut Report, watches: usize) -> Result<()> {
    let cluster = ruled::cluster(TYPES + 1, OBJECTS).await?;
    let ruled = RuleAgent::start(cluster, Duration::ZERO, watches).await?;
    let mut restarts = Restarts::new(&ruled.api, TYPES - 1).await?;
    let (mut ours, mut baselines) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let begin = Instant::now();
        slow::spin(Duration::from_secs(3));
        ours.push(since(begin, restarts.once()).await?);
        sleep(CLOSE_DELAY).await;
        let begin = Instant::now();
        let lists = (0..TYPES).map(|number| {
            let things = ruled::things(&ruled.client, number);
            async move { things.list(&ListParams::default()).await }
        });
        for list in join_all(lists).await {
            ensure!(list?.items.len() == OBJECTS, "a list is short");
        }
        baselines.push(millis(begin.elapsed()));
    }
    ruled.end().await?;
    let room = if watches > TYPES {
        "with room for new ones beside the old"
    } else {
        "without room for one more"
    };
    let name = format!("restart of the watches of {TYPES} types, {room}");
    let ratio = Ratio::of(&baselines, &ours);
    report.add(
        Figure::of_rounds(name, &ours, "ms")
            .in_rounds(median(&baselines), "as many bare lists, alternating", ratio)
            .params(json!({"types": TYPES, "objects_each": OBJECTS, "max_watches": watches})),
    );
    Ok(())
}

/// Measures an agent in its own process.
async fn apart(report: &mut Report) -> Result<()> {
    let servers = Servers::start(ruled::cluster(KEPT + 2, KEPT).await?).await?;
    let mut agent = Agent::start_with_rules(servers.dir(), NEVER, Duration::ZERO)?;
    events(report, &servers.spoke, &mut agent, servers.dir()).await?;
    memory(report, &servers.spoke, &mut agent).await
}

/// Waits until the sink's file has this many lines.
async fn lines(dir: &Path, wanted: usize) -> Result<()> {
    let path = dir.join(EVENTS_FILE);
    servers::until(WAIT_TIMEOUT, "the lines of events", async || {
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        Ok(text.lines().count() >= wanted)
    })
    .await
}

#[allow(clippy::cast_precision_loss, reason = "a few thousand")]
async fn events(
    report: &mut Report,
    cluster: &ApiServer,
    agent: &mut Agent,
    dir: &Path,
) -> Result<()> {
    let client = cluster.client();
    let deployments: Api<Deployment> = Api::namespaced(client.clone(), NAMESPACE);
    for number in 0..CHANGED {
        let object = fixtures::small_deployment(&object_name(number), NAMESPACE);
        let object = serde_json::from_value(object)?;
        deployments.create(&PostParams::default(), &object).await?;
    }
    put_rule(&client, "deployments", &["deployments".to_owned()]).await?;
    lines(dir, CHANGED).await?;
    let mut bare = Watcher::start(dir)?;
    bare.watch(NAMESPACE).await?;
    let (mut ours, mut baselines) = (Vec::new(), Vec::new());
    for round in 1..=ROUNDS {
        let (before, bare_before) = (agent.usage().await?, bare.usage().await?);
        let patch = Patch::Merge(json!({"spec": {"replicas": 3 + round}}));
        stream::iter((0..CHANGED).map(object_name))
            .map(Ok)
            .try_for_each_concurrent(CONCURRENCY, async |name| {
                let params = PatchParams::default();
                deployments.patch(&name, &params, &patch).await.map(drop)
            })
            .await?;
        bare.sees(CHANGED).await?;
        lines(dir, (round + 1) * CHANGED).await?;
        let each = |nanos: f64| nanos / 1e3 / CHANGED as f64;
        ours.push(each(agent.usage().await?.nanos_since(&before)));
        baselines.push(each(bare.usage().await?.nanos_since(&bare_before)));
    }
    delete_rule(&client, "deployments").await?;
    let ratio = Ratio::of(&baselines, &ours);
    let name = "agent's CPU of an event, from its watch to the file of a log";
    report.add(
        Figure::of_rounds(name, &ours, "µs")
            .in_rounds(
                median(&baselines),
                "bare kube watch decoding into serde_json::Value, the same changes",
                ratio,
            )
            .params(json!({"objects": CHANGED})),
    );
    Ok(())
}

#[allow(clippy::cast_precision_loss, reason = "memory of a process")]
async fn memory(report: &mut Report, cluster: &ApiServer, agent: &mut Agent) -> Result<()> {
    let mut restarts = Restarts::new(cluster, KEPT).await?;
    let mut steps = Vec::new();
    for number in 1..=RESTARTS {
        restarts.once().await?;
        if number % (RESTARTS / STEPS) == 0 {
            // Wait until closing watches have released their memory.
            sleep(CLOSE_DELAY).await;
            let resident = agent.usage().await?.resident_kib;
            steps.push((number as f64, resident as f64));
        }
    }
    let (first, last) = (steps[0].1 / 1024.0, steps[STEPS - 1].1 / 1024.0);
    let name = format!("agent's memory after {RESTARTS} restarts of watches");
    let is = format!("after the first {}", RESTARTS / STEPS);
    let mib: Vec<f64> = steps.iter().map(|(_, kib)| kib / 1024.0).collect();
    report.add(Figure::new(name, last, "MiB").below(first, is).params(
        json!({"types": KEPT + 1, "objects_each": KEPT, "steps_mib": mib,
                "slope_bytes_each": slope(&steps) * 1024.0}),
    ));
    Ok(())
}
