//! The bytes between a hub and one agent, in both directions and with TLS, as a TCP proxy counts them.
//!
//! Hub and agent are the program with its defaults. The cluster is a simulated one that outlives the
//! agent. The baseline is the build that `MUSTER_EARLIER` names. All links are measured at once.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use muster_simulator::{SimulatorOptions, WorkloadSimulator};
use serde_json::json;
use tokio::process::{Child, Command};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::application::Application;
use super::hub_process::{HubProcess, logged};
use super::options::Driver;
use crate::support::figure::{Figure, Report};
use crate::support::servers;
use crate::support::size::lasting;
use crate::tests_support::parts::MissingPart;
use crate::tests_support::proxy::Proxy;
use crate::tests_support::{Cluster, Servers, install_definitions};

/// The name of the baseline.
pub(crate) const EARLIER_BUILD: &str = "the earlier build";
const CLUSTER: &str = "far";
/// The time after a step, for its last statuses.
const SETTLING: Duration = lasting(10_000, 3_000);
/// This has one of each of an agent's periodic requests.
const IDLE: Duration = lasting(300_000, 30_000);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// How a step is reported.
struct Step {
    name: &'static str,
    unit: &'static str,
    bytes_per_unit: f64,
}

const fn in_kb(name: &'static str) -> Step {
    Step {
        name,
        unit: "KB",
        bytes_per_unit: 1e3,
    }
}

const STEPS: [Step; 5] = [
    in_kb("first install"),
    in_kb("a new image tag"),
    in_kb("a restart of the agent"),
    in_kb("a cut connection"),
    Step {
        name: "an idle day",
        unit: "MB",
        bytes_per_unit: 1e6 * IDLE.as_secs_f64() / DAY.as_secs_f64(),
    },
];

#[derive(Clone, Copy)]
enum Link<'a> {
    Embedded(Driver),
    Kubernetes(&'a Servers),
}

/// A hub, and how users and the agent reach it.
struct Site {
    hub: HubProcess,
    kubeconfig: PathBuf,
    proxy: Proxy,
    /// The agent's settings.
    agent: PathBuf,
}

pub(crate) fn run() -> Result<()> {
    let earlier = std::env::var_os("MUSTER_EARLIER").map(PathBuf::from);
    if earlier.is_none() {
        eprintln!("MUSTER_EARLIER does not name an earlier build, so nothing is compared");
    }
    servers::block_on_for(Duration::from_secs(1800), async {
        let (application, servers) = (Application::find().await?, Servers::new()?);
        let ours = Path::new(env!("CARGO_BIN_EXE_muster"));
        let links = [
            ("kube", Link::Embedded(Driver::Kube)),
            ("gRPC", Link::Embedded(Driver::Grpc)),
            ("a hub on Kubernetes", Link::Kubernetes(&servers)),
        ];
        let programs = || [ours].into_iter().chain(earlier.as_deref());
        let of_link = async |(name, link)| {
            let runs = programs().map(|program| Box::pin(measure(program, link, &application)));
            match try_join_all(runs).await {
                Err(error) if error.is::<MissingPart>() => {
                    eprintln!("skipped {name}: {error}");
                    Ok(Vec::new())
                }
                runs => runs.context(name),
            }
        };
        let all = try_join_all(links.map(of_link)).await?;
        let mut report = Report::start();
        for ((link, _), runs) in links.iter().zip(all) {
            for (at, step) in STEPS.iter().enumerate() {
                let mut values = runs.iter().map(|it| it[at] / step.bytes_per_unit);
                let Some(value) = values.next() else { break };
                let figure = Figure::new(format!("{}, {link}", step.name), value, step.unit);
                let figure = figure.params(json!({"application": application.name}));
                report.add(match values.next() {
                    Some(earlier) => figure.below(earlier, EARLIER_BUILD),
                    None => figure,
                });
            }
        }
        servers.stop(false).await.map(drop)
    })
}

/// Returns the bytes of each of the [`STEPS`].
#[allow(clippy::cast_precision_loss, reason = "no step has 2^52 bytes")]
async fn measure(program: &Path, link: Link<'_>, application: &Application) -> Result<Vec<f64>> {
    let dir = tempfile::tempdir()?;
    let (dir, spoke, stop) = (
        dir.path(),
        servers::spoke_api().await?,
        CancellationToken::new(),
    );
    let serving = servers::serve(&spoke).await?;
    std::fs::write(
        dir.join("spoke"),
        serde_json::to_vec(&serving.kubeconfig())?,
    )?;
    let simulator = WorkloadSimulator::new(spoke.client(), SimulatorOptions::default());
    tokio::spawn(simulator.run(stop.clone()));
    let _stop = stop.drop_guard();
    let (site, _server) = match link {
        Link::Embedded(driver) => (Box::pin(Site::embedded(program, dir, driver)).await?, None),
        Link::Kubernetes(servers) => {
            let server = servers.own_etcd_and_api_server().await?;
            let site = Site::on_kubernetes(program, dir, server.1.cluster());
            (Box::pin(site).await?, Some(server))
        }
    };
    let mut agent = site.start_agent(program)?;
    let (mut bytes, mut before) = (Vec::new(), 0);
    let mut count_after = async |time| {
        sleep(time).await;
        let now = site.proxy.bytes();
        bytes.push((now - std::mem::replace(&mut before, now)) as f64);
    };
    count_after(2 * SETTLING).await;
    for version in &application.versions {
        let applied = site.apply(program, version).await;
        applied.with_context(|| site.hub.log_tail())?;
        count_after(SETTLING).await;
    }
    agent.kill().await?;
    let _agent = site.start_agent(program)?;
    count_after(2 * SETTLING).await;
    site.proxy.cut();
    count_after(2 * SETTLING).await;
    count_after(IDLE).await;
    // This shows that the agent is still there.
    site.apply(program, &application.versions[0]).await?;
    // The first count is that of joining.
    Ok(bytes.split_off(1))
}

async fn output(command: &mut Command) -> Result<String> {
    let output = command.kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

impl Site {
    async fn embedded(program: &Path, dir: &Path, driver: Driver) -> Result<Self> {
        let settings = format!("hub.data_dir = '{}'", dir.join("data").display());
        let mut hub = HubProcess::new(program, dir.join("hub.toml"), driver, &settings)?;
        hub.start().await.with_context(|| hub.log_tail())?;
        let proxy = Proxy::to(([127, 0, 0, 1], hub.agent_port).into()).await?;
        let mut create = Command::new(program);
        create.args(["token", "create", "--auto-accept", "--config"]);
        let line = output(create.arg(&hub.config)).await?;
        let line = line.replace(&format!("127.0.0.1:{}", hub.agent_port), proxy.address());
        ensure!(
            line.contains(proxy.address()),
            "the hub has another address"
        );
        let mut join = Command::new(program);
        join.args(line.split_whitespace().skip(1));
        join.args(["--no-run", "--name", CLUSTER, "--dir"]);
        join.arg(dir.join("agent")).arg("--kubeconfig");
        output(join.arg(dir.join("spoke"))).await?;
        Ok(Self {
            hub,
            kubeconfig: dir.join("data/kubeconfig"),
            proxy,
            agent: dir.join("agent/agent.toml"),
        })
    }

    async fn on_kubernetes(program: &Path, dir: &Path, cluster: &Cluster) -> Result<Self> {
        install_definitions(cluster).await?;
        let (kubeconfig, file) = (cluster.kubeconfig().to_owned(), dir.join("proxy"));
        let settings = format!(
            "hub.api = 'kubeconfig'\nhub.kubeconfig = '{}'\nhub.resolve_placements = true",
            kubeconfig.display()
        );
        let mut hub = HubProcess::new(program, dir.join("hub.toml"), Driver::Kube, &settings)?;
        hub.start().await.with_context(|| hub.log_tail())?;
        muster_hub::register_cluster(&cluster.client(), CLUSTER, &[].into()).await?;
        let proxy = Proxy::open(&kubeconfig, &file).await?;
        let settings = format!(
            "transport.driver = 'kube'\nhub.kubeconfig = '{}'
             clusters = [{{ name = '{CLUSTER}', kubeconfig = '{}' }}]",
            file.display(),
            dir.join("spoke").display()
        );
        let agent = dir.join("agent.toml");
        std::fs::write(&agent, settings)?;
        Ok(Self {
            hub,
            kubeconfig,
            proxy,
            agent,
        })
    }

    fn start_agent(&self, program: &Path) -> Result<Child> {
        let mut command = logged(program, &self.agent.with_extension("log"))?;
        command.args(["agent", "--set", "telemetry.listen=127.0.0.1:0"]);
        command.args(["--set", "agent.leader_election=false", "--config"]);
        Ok(command.arg(&self.agent).spawn()?)
    }

    async fn apply(&self, program: &Path, manifests: &str) -> Result<()> {
        let file = self.agent.with_extension("yaml");
        std::fs::write(&file, manifests)?;
        let mut command = Command::new(program);
        command.args([
            "apply",
            "app",
            "--all-clusters",
            "--wait",
            "--timeout",
            "5m",
        ]);
        command
            .args(["--target-namespace", "default", "-f"])
            .arg(file);
        let applied = output(command.arg("--kubeconfig").arg(&self.kubeconfig));
        applied.await.map(drop)
    }
}
