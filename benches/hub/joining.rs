//! How soon a cluster that joins has its first work, what a fleet that joins at once costs, and
//! what heartbeats cost.
//!
//! The hub is the `muster` program with a data directory. The fleets are in this process, and reach
//! it over HTTPS. The clusters that only send heartbeats share the administrator's connections. Their
//! baseline does what OCM's agents do: it reads and writes each lease once a minute.

use std::convert::Infallible;
use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Namespace;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::{ListParams, PostParams};
use kube::client::Body;
use kube::runtime::wait::await_condition;
use kube::{Api, Client};
use muster_api::cluster::ManagedClusterSpec;
use muster_api::conditions::is_true;
use muster_api::constants::WORK_APPLIED;
use muster_api::work::ManifestWork;
use muster_hub::register_cluster_with;
use muster_membership::{Bootstrap, CredentialStore, Enrollment, Member, MemberDeps, roster};
use muster_registration::names::{LEASE, metadata};
use muster_runtime::supervision::{Health, Io, Registry, stop};
use serde_json::json;
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tokio::time::{Instant, interval, sleep};

use crate::program::startup::{PROGRAM, ready};
use crate::support::figure::{Figure, Report};
use crate::support::hub::cluster;
use crate::support::machine::{cpu_of, millis, own_kib};
use crate::support::rounds::{median, percentile};
use crate::support::size::{lasting, sized};
use crate::support::{fixtures, servers};
use crate::tests_support::client_of;

const ROUNDS: usize = sized(9, 1);
const JOINING: usize = sized(1_000, 5);
const BEATING: usize = sized(10_000, 10);
const INTERVAL: Duration = lasting(10_000, 1_000);
const OCM_INTERVAL: Duration = lasting(60_000, 1_000);
const WINDOW: Duration = lasting(20_000, 1_500);
const LIMIT: Duration = Duration::from_secs(600);

pub(crate) fn run() -> Result<()> {
    servers::block_on_for(LIMIT, async {
        let mut report = Report::start();
        Box::pin(first_work(&mut report)).await?;
        Box::pin(whole_fleet(&mut report)).await?;
        Box::pin(heartbeats(&mut report)).await
    })
}

struct Hub {
    process: Child,
    dir: TempDir,
    flags: Vec<String>,
    admin: Client,
}

impl Hub {
    async fn start() -> Result<Self> {
        let (dir, listen) = (
            tempfile::tempdir()?,
            TcpListener::bind("127.0.0.1:0")?.local_addr()?,
        );
        let flags = vec![
            format!("--set=hub.listen={listen}"),
            format!("--set=hub.data_dir={}", dir.path().display()),
        ];
        Ok(Self {
            process: ready(&["hub", &flags[0], &flags[1]]).await?,
            admin: client_of(&dir.path().join("kubeconfig")).await?,
            dir,
            flags,
        })
    }

    fn id(&self) -> Result<u32> {
        self.process.id().context("the hub has ended")
    }

    #[allow(clippy::cast_precision_loss, reason = "memory of a process")]
    fn memory_mb(&self) -> Result<f64> {
        Ok(own_kib(self.id()?)? as f64 * 1.024e-3)
    }

    async fn token(&self, flags: &[&str]) -> Result<String> {
        let mut command = Command::new(PROGRAM);
        command
            .args(["token", "create", "--auto-accept"])
            .args(flags)
            .args(&self.flags);
        let output = command.output().await?;
        ensure!(output.status.success(), "{output:?}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Returns the writes and the seconds of CPU time per minute, during one window.
    async fn load(&self) -> Result<[f64; 2]> {
        let counters = async || {
            let leases: Api<Lease> = Api::namespaced(self.admin.clone(), "default");
            let version = leases
                .list(&ListParams::default())
                .await?
                .metadata
                .resource_version;
            anyhow::Ok([
                version.unwrap_or_default().parse()?,
                cpu_of(self.id()?)?.as_secs_f64(),
            ])
        };
        let (before, started) = (counters().await?, Instant::now());
        sleep(WINDOW).await;
        let (after, minutes) = (counters().await?, started.elapsed().as_secs_f64() / 60.0);
        Ok([0, 1].map(|at| (after[at] - before[at]) / minutes))
    }
}

/// The work is waiting, as that of a replica set would be.
async fn first_work(report: &mut Report) -> Result<()> {
    let (hub, mut rounds) = (Hub::start().await?, Vec::new());
    let line = hub.token(&[]).await?;
    for name in (0..ROUNDS).map(cluster) {
        let namespace = json!({"metadata": metadata(&name, &name)});
        let namespaces: Api<Namespace> = Api::all(hub.admin.clone());
        namespaces
            .create(&PostParams::default(), &serde_json::from_value(namespace)?)
            .await?;
        let works: Api<ManifestWork> = Api::namespaced(hub.admin.clone(), &name);
        let work =
            json!({"metadata": {"name": "web"}, "spec": fixtures::work_spec("web", "default")});
        works
            .create(&PostParams::default(), &serde_json::from_value(work)?)
            .await?;
        let started = Instant::now();
        let _agent = Command::new(PROGRAM)
            .args(line.split_whitespace().skip(1))
            .args([
                "--simulated",
                "--set=telemetry.listen=127.0.0.1:0",
                "--name",
                &name,
                "--dir",
            ])
            .arg(hub.dir.path().join(&name))
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()?;
        let is_applied = |work: Option<&ManifestWork>| {
            let status = work.and_then(|work| work.status.as_ref());
            status.is_some_and(|status| is_true(&status.conditions, WORK_APPLIED))
        };
        await_condition(works, "web", is_applied).await?;
        rounds.push(millis(started.elapsed()));
    }
    report.add(Figure::new(
        "from muster join to the first applied work",
        median(&rounds),
        "ms",
    ));
    Ok(())
}

/// Returns the seconds until a cluster has its certificate, and how many attempts failed.
async fn enroll(dir: &Path, index: usize) -> Result<(f64, u32)> {
    let enrollment = Enrollment {
        store: CredentialStore::new(&dir.join("agents"), &cluster(index)),
        bootstrap: Some(Bootstrap::Files(vec![dir.join("bootstrap")])),
        labels: [].into(),
        heartbeat_interval: OCM_INTERVAL,
        certificate_lifetime: None,
    };
    let (started, mut failures) = (Instant::now(), 0);
    let attempts = tokio::spawn(async move {
        while enrollment.refresh(drop, |_| {}).await.is_err() {
            failures += 1;
            sleep(Duration::from_secs(1)).await;
        }
        (started.elapsed().as_secs_f64(), failures)
    });
    Ok(attempts.await?)
}

async fn whole_fleet(report: &mut Report) -> Result<()> {
    let hub = Hub::start().await?;
    let dir = hub.dir.path();
    std::fs::write(
        dir.join("bootstrap"),
        hub.token(&["--print-kubeconfig"]).await?,
    )?;
    let joined = try_join_all((0..JOINING).map(|index| enroll(dir, index))).await?;
    let (seconds, failures): (Vec<_>, Vec<_>) = joined.into_iter().unzip();
    let name = format!("{JOINING} clusters that join at once");
    let params = json!({"p50_s": median(&seconds), "failed_attempts": failures.iter().sum::<u32>(),
        "hub_cpu_s": cpu_of(hub.id()?)?.as_secs_f64()});
    let p99 = percentile(&seconds, 0.99);
    report.add(Figure::new(format!("time to a certificate, p99, {name}"), p99, "s").params(params));
    report.add(Figure::new(
        format!("memory of the hub after {name}"),
        hub.memory_mb()?,
        "MB",
    ));
    Ok(())
}

/// A spoke that is healthy and has nothing else.
fn healthy_spoke() -> Client {
    let service = tower::service_fn(|request: http::Request<Body>| {
        let mut response = http::Response::new(Body::empty());
        if request.uri() != "/livez" {
            *response.status_mut() = http::StatusCode::NOT_FOUND;
        }
        std::future::ready(Ok::<_, Infallible>(response))
    });
    Client::new(service, "default")
}

async fn heartbeats(report: &mut Report) -> Result<()> {
    let hub = Hub::start().await?;
    let spec = ManagedClusterSpec {
        lease_duration_seconds: INTERVAL.as_secs().try_into()?,
        ..ManagedClusterSpec::default()
    };
    let register = async |index| {
        register_cluster_with(&hub.admin, &cluster(index), &[].into(), spec.clone()).await
    };
    stream::iter((0..BEATING).map(register))
        .buffer_unordered(32)
        .try_collect::<()>()
        .await?;
    let (registry, health, spoke) = (Registry::new(), Health::new(), healthy_spoke());
    // A first report also writes the status, so the fleet starts slowly.
    let (mut members, mut pace) = (Vec::new(), interval(INTERVAL * 3 / u32::try_from(BEATING)?));
    for index in 0..BEATING {
        pace.tick().await;
        members.push(Member::start(MemberDeps {
            cluster: cluster(index),
            hub: hub.admin.clone(),
            spoke: Some(spoke.clone()),
            is_heartbeat_optional: false,
            enrollment: None,
            secret: None,
            failover: None,
            io: Io::current(),
            registry: registry.clone(),
            health: health.clone(),
        }));
    }
    while !roster::read(&hub.admin)
        .await?
        .iter()
        .all(|entry| entry.joined)
    {
        sleep(INTERVAL).await;
    }
    let [writes, cpu] = hub.load().await?;
    let params = json!({"interval_s": INTERVAL.as_secs(), "hub_mb": hub.memory_mb()?});
    for member in &members {
        stop(member, INTERVAL).await;
    }
    let [ocm_writes, ocm_cpu] = tokio::select! {
        load = hub.load() => load?,
        Err(error) = renew_like_ocm(&hub.admin) => return Err(error),
    };
    let baseline = "each lease read and written once a minute, as by OCM's agents, same hub";
    for (what, value, unit, ocm) in [
        ("writes", writes, "", ocm_writes),
        ("hub CPU", cpu, "s", ocm_cpu),
    ] {
        let name = format!("{what} per minute for the heartbeats of {BEATING} clusters");
        let figure = Figure::new(name, value, unit).below(ocm, baseline);
        report.add(figure.params(params.clone()));
    }
    Ok(())
}

async fn renew_like_ocm(hub: &Client) -> Result<()> {
    let renew = async |index| {
        let leases: Api<Lease> = Api::namespaced(hub.clone(), &cluster(index));
        let mut lease = leases.get(LEASE).await?;
        lease.spec.get_or_insert_default().renew_time = Some(MicroTime(Timestamp::now()));
        leases
            .replace(LEASE, &PostParams::default(), &lease)
            .await
            .map(drop)
    };
    let ticks = tokio_stream::wrappers::IntervalStream::new(interval(
        OCM_INTERVAL / u32::try_from(BEATING)?,
    ));
    let due = ticks
        .zip(stream::iter((0..BEATING).cycle()))
        .map(|(_, index)| renew(index));
    Ok(due.buffer_unordered(BEATING.min(32)).try_collect().await?)
}
