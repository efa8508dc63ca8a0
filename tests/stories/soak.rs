//! A fleet rolls out one template after another, and must not grow or slow down.
//!
//! `tests/soak` runs this for hours and with more clusters.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::stories::rollouts::rollout::{config_map, deployment, placement, set};
use crate::support::knobs::number;
use crate::support::muster::{Muster, hub_kubeconfig};
use crate::support::{Rest, Servers, Story, client_of, eventually};

const PLACEMENTS: &str =
    "/apis/cluster.open-cluster-management.io/v1beta1/namespaces/default/placements";
const SETS: &str =
    "/apis/work.open-cluster-management.io/v1alpha1/namespaces/default/manifestworkreplicasets";
const LIMIT: Duration = Duration::from_secs(600);
/// A cycle begins with a restart of the broker, and ends with a sample.
const MIN_CYCLES: u32 = 3;
const MAX_CYCLES: u32 = 12;
/// The fewest rollouts in a cycle.
const ROUNDS: u32 = 4;
/// The figures that take many cycles to level off, and which a short run therefore does not judge.
const SLOW: [&str; 4] = [
    "process_resident_memory_bytes",
    "bytes on disk",
    CPU,
    REQUESTS,
];
const CPU: &str = "CPU seconds per rollout";
const REQUESTS: &str = "writes and events per rollout";
/// What a rollout costs a process, and the metrics that add up to that.
const COSTS: [(&str, &[&str]); 2] = [
    (CPU, &["process_cpu_seconds_total"]),
    (
        REQUESTS,
        &[
            "muster_mwrs_work_writes_total",
            "muster_agent_apply_writes_total",
            "muster_events_sent_total",
        ],
    ),
];

fn length() -> Duration {
    Duration::from_secs(number("MUSTER_SOAK_SECONDS", 0))
}

/// At most one a minute, because restarts in quick succession make clients back off.
fn cycles() -> u32 {
    let minutes = u32::try_from(length().as_secs() / 60).unwrap_or(u32::MAX);
    minutes.clamp(MIN_CYCLES, MAX_CYCLES)
}

pub(crate) fn stories() -> Vec<Story> {
    let stories = once![nothing_grows].into_iter();
    stories
        .map(|story| story.within(length() + LIMIT * 2))
        .collect()
}

/// The samples of each figure, by process and name.
#[derive(Default)]
struct Samples(BTreeMap<(&'static str, &'static str), Vec<f64>>);

impl Samples {
    fn add(&mut self, process: &'static str, name: &'static str, value: f64) {
        self.0.entry((process, name)).or_default().push(value);
    }

    /// Compares the last third of the run with the middle one. The first is for warming up.
    fn check(&self) -> Result<()> {
        let mut grown = Vec::new();
        for ((process, name), all) in &self.0 {
            let third = all.len() / 3;
            let before = median(&all[all.len() - 2 * third..][..third]);
            let after = median(&all[all.len() - third..]);
            println!("soak: {process}, {name}: {before:.1}, then {after:.1}; by cycle {all:.1?}");
            let noise = match *name {
                // The metric counts whole seconds.
                CPU => before * 0.25 + 0.5,
                // How many statuses are merged depends on timing.
                REQUESTS => before * 0.25,
                _ if SLOW.contains(name) => before * 0.1,
                // Idle threads of the blocking pool come and go.
                "process_threads" => 16.0,
                _ => 4.0,
            };
            let is_judged = !length().is_zero() || !SLOW.contains(name);
            if is_judged && after > before + noise {
                grown.push(format!("{process}, {name}: {all:.1?}"));
            }
        }
        ensure!(grown.is_empty(), "these have grown: {grown:#?}");
        Ok(())
    }
}

fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[sorted.len() / 2]
}

#[expect(
    clippy::cast_precision_loss,
    reason = "the files are far below 2^52 bytes"
)]
fn bytes_in(dir: &Path) -> Result<f64> {
    let sizes = std::fs::read_dir(dir)?.map(|file| Ok(file?.metadata()?.len()));
    Ok(sizes.sum::<Result<u64>>()? as f64)
}

/// Returns a template with a new image and a ConfigMap of a new name. A watch rule comes and goes.
fn template(round: u64) -> Value {
    let mut web = deployment(1);
    web["spec"]["template"]["spec"]["containers"][0]["image"] = format!("web:{round}").into();
    let mut manifests = vec![web, config_map(&format!("round-{round}"))];
    if round % 4 < 2 {
        manifests.push(
            json!({"apiVersion": "rules.muster.dev/v1alpha1", "kind": "WatchRule",
            "metadata": {"namespace": "default", "name": "all"},
            "spec": {"destination": "log", "rules": [{"resources": ["configmaps"]}]}}),
        );
    }
    let mut set = set(&manifests.into());
    set["spec"]["healthCheck"] = "WellKnown".into();
    set
}

async fn roll_out(hub: &Rest, round: u64, clusters: u64) -> Result<()> {
    let web = format!("{SETS}/web");
    hub.merge_patch(&web, &template(round)).await?.ok()?;
    eventually(LIMIT, &format!("rollout {round}"), || async {
        let set = hub.get(&web).await?.ok()?;
        let status = &set["status"];
        let is_current = status["observedGeneration"] == set["metadata"]["generation"];
        let is_ready = status["phase"] == "Ready" && status["summary"]["available"] == clusters;
        ensure!(is_current && is_ready, "{}", status["message"]);
        Ok(())
    })
    .await
}

/// Returns the [`COSTS`] of the processes so far.
async fn costs(
    processes: [(&'static str, &Muster); 2],
) -> Result<Vec<(&'static str, &'static str, f64)>> {
    let mut all = Vec::new();
    for (name, process) in processes {
        for (cost, metrics) in COSTS {
            let mut sum = 0.0;
            for metric in metrics {
                sum += process.metric(metric, "").await?;
            }
            all.push((name, cost, sum));
        }
    }
    Ok(all)
}

async fn nothing_grows(servers: Arc<Servers>) -> Result<()> {
    let (dir, clusters) = (servers.new_dir("soak")?, number("MUSTER_SOAK_CLUSTERS", 5));
    let program = std::env::var_os("MUSTER_SOAK_PROGRAM");
    let program = program.as_ref().map(Path::new);
    let gap = Duration::from_secs(number("MUSTER_SOAK_GAP", 0));
    let data = dir.join("data");
    let mut broker = servers.mosquitto_with(&dir, "log_dest none").await?;
    let transport = format!(
        "[transport]\ndriver = 'mqtt'\n[mqtt]\nbroker = '{}'\n",
        broker.address()
    );
    // The default history would take hours to fill.
    let config = format!(
        "{transport}[hub]\nlisten = 'HUB'\nmax_history_mib = 8\ndata_dir = '{}'\n",
        data.display()
    );
    let hub = Muster::start_build(program, &dir.join("hub"), "hub", &config).await?;
    let client = client_of(&hub_kubeconfig(&data)).await?;
    let mut config = format!(
        "{transport}[agent]\nleader_election = false\n[simulator]\npace = '20ms'\n\
         [[sinks]]\nname = 'log'\nkind = 'log'\npath = '{}'\nmax_bytes = 1000000\nkeep = 1\n",
        dir.join("events.log").display()
    );
    for name in (0..clusters).map(|number| format!("c{number}")) {
        muster_hub::register_cluster(&client, &name, &BTreeMap::new()).await?;
        writeln!(config, "[[clusters]]\nname = '{name}'\nsimulated = true")?;
    }
    let agents = Muster::start_build(program, &dir.join("agents"), "agent", &config).await?;
    let api = Rest::new(client);
    api.post(PLACEMENTS, &placement()).await?.created()?;
    api.post(SETS, &template(0)).await?.created()?;

    let (began, mut round, mut samples) = (Instant::now(), 0, Samples::default());
    for cycle in 1..=cycles() {
        broker = broker.kill_and_start().await?;
        let processes = [("hub", &hub), ("agents", &agents)];
        let (before, mut rounds) = (costs(processes).await?, 0);
        while rounds < ROUNDS || began.elapsed() < length() * cycle / cycles() {
            (round, rounds) = (round + 1, rounds + 1);
            roll_out(&api, round, clusters).await?;
            tokio::time::sleep_until(began + gap * u32::try_from(round)?).await;
        }
        for ((process, cost, after), before) in costs(processes).await?.into_iter().zip(before) {
            samples.add(process, cost, (after - before.2) / f64::from(rounds));
        }
        samples.add("hub", "bytes on disk", bytes_in(&data)?);
        for (name, process) in processes {
            for metric in [
                "process_resident_memory_bytes",
                "process_threads",
                "process_open_fds",
            ] {
                samples.add(name, metric, process.metric(metric, "").await?);
            }
        }
    }
    println!(
        "soak: {round} rollouts to {clusters} clusters in {:.0?}",
        began.elapsed()
    );
    for check in ["recount", "sweep"] {
        let differences = hub
            .metric(&format!("muster_mwrs_{check}_differences_total"), "")
            .await?;
        ensure!(
            differences == 0.0,
            "the {check} has found {differences} differences"
        );
    }
    samples.check()
}
