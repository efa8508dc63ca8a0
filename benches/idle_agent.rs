//! P9, P12, P13: the cost of an idle agent.
//!
//! A polling agent runs in its own process and reaches embedded API servers in this one over HTTPS.
//! Works are loaded in five steps, and resident memory is read after each. CPU and requests are
//! then measured over an idle period.

use std::time::Duration;

use actix::{Actor, Context};
use anyhow::Result;
use kube::Api;
use muster_api::work::RawManifestWork;
use serde_json::json;
use serde_json::value::RawValue;

use crate::support::agent::{CLUSTER, Servers};
use crate::support::figure::{Figure, Report};
use crate::support::idle::{
    Backend, IDLE_POLL, Load, Measured, WINDOW, WINDOW_WITHOUT, measure, windows_in,
};
use crate::support::machine::{Calibration, resident_kib};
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
/// Bare actors in a step: enough to outgrow the memory that the servers have freed.
const FLOOR_STEP: u32 = if SMOKE_RUN { 200 } else { 20_000 };
const MINUTE: Duration = Duration::from_secs(60);

/// The goals: a work, and an idle minute with 1,000 works.
const MAX_WORK_BYTES: f64 = 3e3;
const MAX_MINUTE_MILLIS: f64 = 5.0;
/// One list per type and namespace and poll: ConfigMaps and Deployments of one namespace.
const LISTS_A_POLL: f64 = 2.0;

const MIB: f64 = 1024.0 * 1024.0;

pub(crate) fn run() -> Result<()> {
    servers::block_on(async {
        let mut report = Report::start();
        let calibration = Calibration::measure();
        let servers = Servers::start(servers::spoke_api().await?).await?;
        let (hub, spoke) = (servers.hub.clone(), servers.spoke.clone());
        let measured = measure(&Backend::Embedded { hub, spoke }, servers.dir(), LOAD).await?;
        let works: Api<RawManifestWork> = Api::namespaced(servers.hub.client(), CLUSTER);
        let work = works.get("work-0000").await?;
        let floor = bare_actors(&work).await?;
        report_memory(&mut report, &measured, floor);
        report_idle(&mut report, &measured, calibration);
        Ok(())
    })
}

/// The least that the actor of a work can be.
struct BareWork {
    _json: [Option<Box<RawValue>>; 2],
}

impl Actor for BareWork {
    type Context = Context<Self>;
}

/// Returns the resident bytes of each [`BareWork`].
async fn bare_actors(work: &RawManifestWork) -> Result<f64> {
    let (mut actors, mut points) = (Vec::new(), Vec::new());
    for step in 1..=5 {
        for _ in 0..FLOOR_STEP {
            let json = [work.spec.clone(), work.status.clone()];
            actors.push(BareWork { _json: json }.start());
        }
        tokio::task::yield_now().await;
        let kib = u32::try_from(resident_kib()?)?;
        points.push((f64::from(step * FLOOR_STEP), f64::from(kib) * 1024.0));
    }
    Ok(slope(&points))
}

#[allow(
    clippy::cast_precision_loss,
    reason = "bytes of memory are far below 2^52"
)]
fn report_memory(report: &mut Report, measured: &Measured, floor_bytes: f64) {
    let Measured { resident, .. } = measured;
    let params = json!({"allocator": "mimalloc", "works": LOAD.steps,
        "poll_interval_s": LOAD.poll.as_secs()});
    // Recorded in MB of the resident set; where two modes were, the one that polls, as we do.
    let peers = [
        (0, 81e6, ""),
        (100, 108e6, ", watch mode"),
        (1_000, 112e6, ", poll mode"),
    ];
    for (works, bytes) in resident {
        let Some((_, peer, mode)) = peers.iter().find(|(at, ..)| at == works) else {
            continue;
        };
        let bytes = *bytes as f64;
        let name = format!("agent with {works} works, resident");
        report.add(
            Figure::new("P12", name, bytes / MIB, "MiB")
                .below(peer / MIB, format!("OCM work agent{mode}, recorded"))
                .params(params.clone()),
        );
    }
    let points: Vec<(f64, f64)> = resident
        .iter()
        .map(|(works, bytes)| (*works as f64, *bytes as f64))
        .collect();
    let per_work = slope(&points);
    let name = "agent's memory for each work, slope (polled, part)";
    report.add(
        Figure::new("P9", name, per_work / 1e3, "KB")
            .below(31.0, "OCM work agent, poll mode, recorded")
            .met_in_full(per_work <= MAX_WORK_BYTES)
            .floor(
                MAX_WORK_BYTES / 1e3,
                floor_bytes / 1e3,
                "a bare actor that holds the JSON of its spec and status",
            )
            .params(params)
            .params(json!({"resident_bytes_by_works": resident})),
    );
}

#[allow(
    clippy::cast_precision_loss,
    reason = "requests of a minute are far below 2^52"
)]
fn report_idle(report: &mut Report, measured: &Measured, calibration: Calibration) {
    let params = json!({"poll_interval_s": IDLE_POLL.as_secs(), "mode": "poll",
        "window_s": WINDOW.as_secs(), "requests_in_window": measured.requests.params()});
    report.add(
        Figure::new(
            "P13",
            "CPU of an idle minute, 0 works",
            measured.cpu_alone,
            "ms",
        )
        .below(
            calibration.scaled(380.0),
            "OCM work agent, recorded, scaled by calibration",
        )
        .params(calibration.params())
        .params(json!({"window_s": WINDOW_WITHOUT.as_secs()})),
    );
    let peer = "OCM work agent, poll mode, recorded, scaled by calibration";
    report.add(
        Figure::new(
            "P13",
            format!("CPU of an idle minute, {WORKS} works"),
            measured.cpu,
            "ms",
        )
        .below(calibration.scaled(5_000.0), peer)
        .met(measured.cpu <= MAX_MINUTE_MILLIS)
        .params(calibration.params())
        .params(params.clone()),
    );
    let in_minute = |server: &str| {
        let count = measured.requests.count(|kind| kind.server == server);
        count as f64 * windows_in(MINUTE, WINDOW)
    };
    let at_hub = in_minute("hub");
    let name = format!("requests at the hub in an idle minute, {WORKS} works");
    report.add(
        Figure::new("P13", name, at_hub, "requests")
            .met_in_full(at_hub <= 0.0)
            .params(params.clone()),
    );
    let at_spoke = in_minute("spoke");
    let most = LISTS_A_POLL * windows_in(MINUTE, IDLE_POLL);
    let name = format!("requests at the cluster in an idle minute, {WORKS} works");
    report.add(
        Figure::new("P13", name, at_spoke, "requests")
            .below(
                3_000.0,
                "OCM work agent, poll mode, at its limit of 50/s, recorded",
            )
            .met_in_full(at_spoke <= most)
            .params(params)
            .params(json!({"goal_requests": most})),
    );
}
