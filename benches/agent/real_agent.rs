//! What an idle agent with 10,000 manifests costs, and what it asks a real kube-apiserver
//! for, which is its hub and its cluster at once.
//!
//! The aim is that an idle agent neither reads nor writes, and still repairs drift at once. The
//! server counts (`apiserver_request_total`), not the agent. No controller runs beside it: the bench
//! makes Deployments ready. Where this machine has no kube-apiserver, that is said and there are no
//! figures.

use std::time::Duration;

use anyhow::Result;
use muster_hub::register_cluster;
use serde_json::{Value, json};

use crate::support::agent::{CLUSTER, KUBECONFIGS};
use crate::support::figure::{Figure, Report};
use crate::support::idle::{Backend, IDLE_POLL, Load, Measured, WINDOW, measure, windows_in};
use crate::support::machine::millis;
use crate::support::servers;
use crate::support::size::sized;
use crate::tests_support::{RealApiServer, Servers, install_definitions};

const WORKS: usize = sized(1_000, 20);
/// Nine ConfigMaps and a Deployment.
const LOAD: Load = Load {
    steps: &[WORKS],
    manifests: sized(10, 5),
    poll: IDLE_POLL,
};

const HOUR: Duration = Duration::from_secs(60 * 60);

const MIB: f64 = 1024.0 * 1024.0;

pub(crate) fn run() -> Result<()> {
    servers::block_on(async {
        let mut report = Report::start();
        let shared = Servers::new()?;
        let measured = match shared.own_api_server().await {
            Ok(real) => {
                let measured = on(&real).await;
                real.stop().await?;
                measured.map(Some)
            }
            Err(error) if std::env::var("CI").as_deref() == Ok("true") => Err(error),
            Err(error) => {
                eprintln!("no real kube-apiserver to run an agent against: {error:#}");
                Ok(None)
            }
        };
        shared.stop(false).await?;
        if let Some(measured) = measured? {
            report_use(&mut report, &measured);
            report_requests(&mut report, &measured);
        }
        Ok(())
    })
}

async fn on(real: &RealApiServer) -> Result<Measured> {
    let cluster = real.cluster();
    install_definitions(cluster).await?;
    register_cluster(&cluster.client(), CLUSTER, &[].into()).await?;
    let dir = tempfile::tempdir()?;
    for name in KUBECONFIGS {
        std::fs::copy(cluster.kubeconfig(), dir.path().join(name))?;
    }
    measure(&Backend::Real(cluster.client()), dir.path(), LOAD).await
}

#[allow(
    clippy::cast_precision_loss,
    reason = "bytes of memory are far below 2^52"
)]
fn report_use(report: &mut Report, measured: &Measured) {
    let params = json!({"manifests_a_work": LOAD.manifests, "server": "kube-apiserver",
        "poll_interval_s": IDLE_POLL.as_secs()});
    if let Some((_, bytes)) = measured.resident.last() {
        let name = format!("agent with {}, real API server, resident", load());
        report.add(
            Figure::new(name, *bytes as f64 / MIB, "MiB")
                .params(params.clone())
                .params(json!({"allocator": "mimalloc"})),
        );
    }
    let name = format!("CPU of an idle minute, {}", load());
    report.add(
        Figure::new(name, measured.cpu, "ms")
            .params(params)
            .params(json!({"window_s": WINDOW.as_secs()})),
    );
}

fn load() -> String {
    format!("{WORKS} works of {} manifests", LOAD.manifests)
}

#[allow(
    clippy::cast_precision_loss,
    reason = "requests of an hour are far below 2^52"
)]
fn report_requests(report: &mut Report, measured: &Measured) {
    let Measured {
        requests, passes, ..
    } = measured;
    let params: Value = json!({"manifests_a_work": LOAD.manifests, "window_s": WINDOW.as_secs(),
        "poll_interval_s": IDLE_POLL.as_secs(), "passes_in_window": passes,
        "requests_in_window": requests.params()});
    let in_hour = |count: u64| count as f64 * windows_in(HOUR, WINDOW);

    let writes = requests.count(|kind| !kind.reads());
    let name = format!("writes of an idle hour, {}", load());
    report.add(Figure::new(name, in_hour(writes), "requests").params(params.clone()));
    // A renewed watch is one request, however short the window is.
    let reads = requests.count(|kind| kind.reads() && kind.verb != "WATCH");
    let name = format!("reads of an idle hour, {}", load());
    report.add(Figure::new(name, in_hour(reads), "requests").params(params.clone()));
    let name = format!("slowest repair of drift, {}", load());
    report.add(
        Figure::new(name, millis(measured.repair), "ms")
            .below(millis(IDLE_POLL), "a repair at the next poll")
            .params(params),
    );
}
