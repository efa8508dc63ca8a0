//! An agent in its own process, so that servers and measurement do not count.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ListParams, Patch, PatchParams};
use kube::config::Kubeconfig;
use kube::{Api, Client, ResourceExt};
use muster_agent::{AgentDeps, AgentSettings, ChangeSettings};
use muster_api::work::ManifestWork;
use muster_apiserver::{ApiServer, Serving};
use muster_hub::register_cluster;
use muster_rules::RulesDeps;
use muster_rules::sinks::{LogSinks, LogTarget};
use muster_runtime::supervision::{Health, Io, Registry};
use serde_json::json;
use tempfile::TempDir;
use tokio::time::sleep;

pub use super::fixtures::CLUSTER;
use super::process::{self, Process, Usage};
use super::{events, ruled, servers, slow};

/// The program's argument that makes it an agent.
pub const ARGUMENT: &str = "agent";

/// Names of the kubeconfigs in the folder that an agent is started with.
pub const KUBECONFIGS: [&str; 2] = ["hub", "spoke"];
/// If that folder has this file, the agent gets its works through the broker whose address it holds.
pub const BROKER_FILE: &str = "broker";
/// Name of the file in that folder that an agent with rules writes events to.
pub const EVENTS_FILE: &str = "events.log";

/// The CPU time that a slowed agent wastes on each usage query.
const WASTED_PER_QUERY: usize = 16 << 20;

/// The snapshot counters that can be queried: passes, and works that skip their polls.
const PASSES: &str = "passes";
const SETTLED: &str = "settled";
const COUNTS: [&str; 2] = [PASSES, SETTLED];

/// Timeout for the snapshot of a busy work.
const REPORT_LIMIT: Duration = Duration::from_secs(5);

/// It exits at the end of its input. This limit is for a bench that hangs.
const LIMIT: Duration = Duration::from_secs(900);

/// Runs `agent FOLDER POLL_MILLISECONDS [DEBOUNCE_MILLISECONDS]`. A debounce enables watch rules.
/// Reads the commands `poll MILLISECONDS`, `usage` and those in [`COUNTS`] from standard input.
pub fn run() -> Result<()> {
    let mut arguments = std::env::args().skip_while(|arg| arg != ARGUMENT).skip(1);
    let dir = PathBuf::from(arguments.next().context("no folder with kubeconfigs")?);
    let poll = arguments.next().context("no poll interval")?;
    let debounce = arguments.next().map(|millis| millis.parse()).transpose()?;
    let rules = debounce.map(|millis| with_rules(&dir, Duration::from_millis(millis)));
    servers::block_on_for(LIMIT, serve_commands(&dir, settings(&poll)?, rules))
}

fn with_rules(dir: &Path, debounce: Duration) -> RulesDeps {
    let sink = LogSinks::new(LogTarget::File {
        path: dir.join(EVENTS_FILE),
        max_bytes: u64::MAX,
        keep: 0,
    });
    ruled::rules_of(debounce, Arc::new(sink))
}

fn settings(poll_millis: &str) -> Result<AgentSettings> {
    let mut settings = AgentSettings {
        poll_interval: Duration::from_millis(poll_millis.parse()?),
        ..AgentSettings::default()
    };
    if slow::injected() {
        // Drift then waits for the next poll.
        settings.watch.max_poll_watches = 0;
    }
    Ok(settings)
}

async fn serve_commands(
    dir: &Path,
    begin_with: AgentSettings,
    rules: Option<RulesDeps>,
) -> Result<()> {
    let [hub, spoke] = KUBECONFIGS.map(|name| Kubeconfig::read_from(dir.join(name)));
    let (hub, spoke) = (hub?, spoke?);
    let hub_id = hub
        .clusters
        .first()
        .and_then(|named| named.cluster.as_ref()?.server.clone());
    let hub = servers::client(hub).await?;
    let spoke = servers::spoke_client(spoke).await?;
    if slow::injected() {
        tokio::spawn(waste(hub.clone(), spoke.clone()));
    }
    let registry = Registry::new();
    let mut deps = AgentDeps {
        unthrottled: None,
        cluster: CLUSTER.into(),
        hub,
        hub_link: None,
        hub_id: hub_id.context("the kubeconfig names a server")?,
        agent_id: None,
        rules,
        spoke,
        settings: begin_with,
        io: Io::current(),
        registry: registry.clone(),
        health: Health::new(),
    };
    let _link = match std::fs::read_to_string(dir.join(BROKER_FILE)) {
        Ok(broker) => Some(events::connect_agent(&mut deps, &broker).await?),
        Err(_) => None,
    };
    let agent = muster_agent::start(deps);
    let mut commands = process::commands();
    let mut ballast = Vec::new();
    while let Some(command) = commands.recv().await {
        if let Some(state) = COUNTS.iter().find(|state| **state == command) {
            println!("{}", count(&registry, state).await);
            continue;
        }
        if let Some(poll) = command.strip_prefix("poll ") {
            agent.send(ChangeSettings(settings(poll)?)).await?;
        }
        if slow::injected() {
            ballast.push(vec![1_u8; WASTED_PER_QUERY]);
        }
        let usage = Usage::now()?;
        println!("{}", serde_json::to_string(&usage)?);
    }
    Ok(())
}

/// Sums a snapshot field over all actors.
async fn count(registry: &Registry, state: &str) -> u64 {
    let actors = registry.report(REPORT_LIMIT).await;
    actors
        .iter()
        .filter_map(|actor| actor.state[state].as_u64())
        .sum()
}

/// The injected slowdown: extra memory, CPU, reads and writes.
async fn waste(hub: Client, spoke: Client) {
    const READ_AGAIN: usize = 100;
    let works: Api<ManifestWork> = Api::namespaced(hub, CLUSTER);
    let config_maps: Api<ConfigMap> = Api::namespaced(spoke, "default");
    let mut ballast = vec![vec![1_u8; 100 << 20]];
    for round in 0_u64.. {
        if let Ok(list) = works.list(&ListParams::default()).await {
            while ballast.len() < list.items.len() {
                ballast.push(vec![1_u8; 64 << 10]);
            }
            if let Some(work) = list.items.first() {
                let nothing = Patch::Merge(json!({"status": {}}));
                let params = PatchParams::default();
                let _ = works
                    .patch_status(&work.name_any(), &params, &nothing)
                    .await;
            }
            for work in list.items.iter().take(READ_AGAIN) {
                // Its first ConfigMap has its name.
                let name = work.name_any();
                let _ = tokio::join!(works.get(&name), config_maps.get(&name));
            }
        }
        let wasted = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "waste"},
            "data": {"round": round.to_string()}});
        let params = PatchParams::apply("waste").force();
        if let Err(error) = config_maps
            .patch("waste", &params, &Patch::Apply(&wasted))
            .await
        {
            eprintln!("slowdown without its writes: {error}");
        }
        slow::spin(Duration::from_millis(100));
        sleep(Duration::from_secs(1)).await;
    }
}

/// An embedded hub and cluster that an agent can reach over HTTPS.
pub struct Servers {
    /// The hub, where the cluster is registered.
    pub hub: ApiServer,
    /// The cluster.
    pub spoke: ApiServer,
    dir: TempDir,
    _served: [Serving; 2],
}

impl Servers {
    /// Starts a hub in this process, and serves it and `spoke`.
    pub async fn start(spoke: ApiServer) -> Result<Self> {
        let hub = servers::hub_api().await?;
        register_cluster(&hub.client(), CLUSTER, &[].into()).await?;
        let served = [servers::serve(&hub).await?, servers::serve(&spoke).await?];
        let dir = tempfile::tempdir()?;
        for (name, serving) in KUBECONFIGS.into_iter().zip(&served) {
            let kubeconfig = serde_json::to_string(&serving.kubeconfig())?;
            std::fs::write(dir.path().join(name), kubeconfig)?;
        }
        Ok(Self {
            hub,
            spoke,
            dir,
            _served: served,
        })
    }

    /// Returns the folder with their kubeconfigs.
    pub fn dir(&self) -> &Path {
        self.dir.path()
    }
}

/// A handle to the child process.
pub struct Agent(Process);

impl Agent {
    /// Starts it with the kubeconfigs in `dir`.
    pub fn start(dir: &Path, poll: Duration) -> Result<Self> {
        let dir = dir.to_str().context("an odd folder for temporary files")?;
        Process::start(&[ARGUMENT, dir, &poll.as_millis().to_string()]).map(Self)
    }

    /// Starts it with watch rules, whose events it writes to [`EVENTS_FILE`] in `dir`.
    pub fn start_with_rules(dir: &Path, poll: Duration, debounce: Duration) -> Result<Self> {
        let dir = dir.to_str().context("an odd folder for temporary files")?;
        let [poll, debounce] = [poll, debounce].map(|time| time.as_millis().to_string());
        Process::start(&[ARGUMENT, dir, &poll, &debounce]).map(Self)
    }

    /// Returns its current usage.
    pub async fn usage(&mut self) -> Result<Usage> {
        self.0.usage().await
    }

    /// Returns the total number of passes.
    pub async fn passes(&mut self) -> Result<u64> {
        self.0.command(PASSES).await
    }

    /// Returns the number of works that skip their polls.
    pub async fn settled(&mut self) -> Result<u64> {
        self.0.command(SETTLED).await
    }

    /// Sets its poll interval.
    pub async fn poll_each(&mut self, interval: Duration) -> Result<()> {
        let command = format!("poll {}", interval.as_millis());
        self.0.command::<Usage>(&command).await.map(drop)
    }
}
