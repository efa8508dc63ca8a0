//! The cost of an idle agent.
//!
//! A polling agent runs in its own process and reaches embedded API servers in this one over HTTPS.
//! Works are loaded in five steps, and resident memory is read after each. CPU and requests are
//! then measured over an idle period.

use std::time::Duration;

use anyhow::Result;
use serde_json::json;

use crate::support::agent::Servers;
use crate::support::figure::{Figure, Report};
use crate::support::idle::{
    Backend, IDLE_POLL, Load, Measured, WINDOW, WINDOW_WITHOUT, measure, windows_in,
};
use crate::support::machine::millis;
use crate::support::rounds::slope;
use crate::support::servers;
use crate::support::size::{SMOKE_RUN, lasting, sized};

const WORKS: usize = sized(1_000, 20);
/// A ConfigMap and a Deployment.
const LOAD: Load = Load {
    steps: if SMOKE_RUN {
        &[0, 10, WORKS]
    } else {
        &[0, 100, 250, 500, WORKS]
    },
    manifests: 2,
    poll: lasting(3_000, 500),
};
const MINUTE: Duration = Duration::from_secs(60);

const MIB: f64 = 1024.0 * 1024.0;

pub(crate) fn run() -> Result<()> {
    servers::block_on(async {
        let mut report = Report::start();
        let servers = Servers::start(servers::spoke_api().await?).await?;
        let (hub, spoke) = (servers.hub.clone(), servers.spoke.clone());
        let measured = measure(&Backend { hub, spoke }, servers.dir(), LOAD).await?;
        report_memory(&mut report, &measured);
        report_idle(&mut report, &measured);
        Ok(())
    })
}

#[allow(
    clippy::cast_precision_loss,
    reason = "bytes of memory are far below 2^52"
)]
fn report_memory(report: &mut Report, measured: &Measured) {
    let mut points = Vec::new();
    for &(works, bytes) in &measured.resident {
        let name = format!("agent with {works} works, resident");
        report.add(Figure::new(name, bytes as f64 / MIB, "MiB"));
        points.push((works as f64, bytes as f64));
    }
    let name = "agent's memory for each work, slope";
    report.add(Figure::new(name, slope(&points) / 1e3, "KB"));
}

#[allow(
    clippy::cast_precision_loss,
    reason = "requests of a minute are far below 2^52"
)]
fn report_idle(report: &mut Report, measured: &Measured) {
    let params = json!({"poll_interval_s": IDLE_POLL.as_secs(), "window_s": WINDOW.as_secs(),
        "passes_in_window": measured.passes, "requests_in_window": measured.requests.params()});
    let alone = Figure::new("CPU of an idle minute, 0 works", measured.cpu_alone, "ms");
    report.add(alone.params(json!({"window_s": WINDOW_WITHOUT.as_secs()})));
    let name = format!("CPU of an idle minute, {WORKS} works");
    report.add(Figure::new(name, measured.cpu, "ms").params(params.clone()));
    let name = format!("slowest repair of drift after that, {WORKS} works");
    report.add(Figure::new(name, millis(measured.repair), "ms"));
    for (server, place) in [("hub", "hub"), ("spoke", "cluster")] {
        let count = measured.requests.count(|kind| kind.server == server);
        let name = format!("requests at the {place} in an idle minute, {WORKS} works");
        let figure = Figure::new(name, count as f64 * windows_in(MINUTE, WINDOW), "requests");
        report.add(figure.params(params.clone()));
    }
}
