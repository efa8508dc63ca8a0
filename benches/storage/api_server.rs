//! The embedded API server compared with kube-apiserver and etcd.
//!
//! Each server has its own process and syncs its writes to the same disk. One client measures both
//! over HTTPS, in alternating rounds.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;
use tokio::time::Instant;

use crate::support::api_load::{JSON, Load, METADATA, PROTOBUF};
use crate::support::api_process::ApiProcess;
use crate::support::figure::{Figure, Report};
use crate::support::machine::millis;
use crate::support::rounds::{Ratio, median};
use crate::support::servers;
use crate::support::size::sized;
use crate::tests_support::{RealApiServer, Servers, install_definitions};

const ROUNDS: usize = sized(5, 1);
const WRITES: usize = sized(1_600, 20);
const WORKS: [usize; 2] = [sized(10_000, 20), sized(100_000, 60)];
const WATCHERS: [usize; 2] = [1, sized(1_000, 10)];

const PEER: &str = "kube-apiserver with etcd, same run";

pub(crate) fn run() -> Result<()> {
    servers::block_on_for(Duration::from_secs(3600), async {
        let shared = Servers::new()?;
        let real = match shared.durable_api_server().await {
            Ok(real) => Some(real),
            Err(error) if std::env::var("CI").as_deref() == Ok("true") => return Err(error),
            Err(error) => {
                eprintln!("no real kube-apiserver to compare with: {error:#}");
                None
            }
        };
        let measured = Box::pin(measure(&shared.new_dir("embedded")?, real)).await;
        shared.stop(false).await?;
        measured
    })
}

/// The embedded server, and the real one if there is one.
struct Comparison {
    report: Report,
    sides: Vec<Load>,
}

impl Comparison {
    async fn add(
        &mut self,
        name: String,
        unit: &'static str,
        measure: impl AsyncFn(&Load, usize) -> Result<f64>,
    ) -> Result<()> {
        let mut values = vec![Vec::new(); self.sides.len()];
        for round in 0..ROUNDS {
            for (side, values) in self.sides.iter().zip(&mut values) {
                values.push(measure(side, round).await.context(name.clone())?);
            }
        }
        let mut figure = Figure::new(name, median(&values[0]), unit);
        if let [ours, theirs] = &values[..] {
            let ratio = if unit == "ms" {
                Ratio::of(theirs, ours)
            } else {
                Ratio::of(ours, theirs)
            };
            figure = figure.in_rounds(median(theirs), PEER, ratio);
        }
        self.report.add(figure);
        Ok(())
    }
}

async fn measure(dir: &Path, real: Option<RealApiServer>) -> Result<()> {
    let (mut process, client) = ApiProcess::start(dir).await?;
    let mut all = Comparison {
        report: Report::start(),
        sides: vec![Load::new(client, true)],
    };
    if let Some(real) = &real {
        install_definitions(real.cluster()).await?;
        all.sides.push(Load::new(real.cluster().client(), false));
    }
    for (name, media) in [("json", JSON), ("protobuf", PROTOBUF)] {
        for (verb, update) in [("creates", false), ("updates", true)] {
            let writes = async |side: &Load, round| {
                side.write(&format!("{name}-{round}"), WRITES, media, update)
                    .await
            };
            all.add(format!("durable {verb}, {name}"), "objects/s", writes)
                .await?;
        }
    }
    let (mut stored, mut resident) = (0, Vec::new());
    for works in WORKS {
        for side in &all.sides {
            side.fill(stored..works).await?;
        }
        stored = works;
        resident.push(process.resident_bytes().await?);
        if works == WORKS[1] {
            memory(&mut all, &resident).await?;
        }
        for (form, accept, limit) in [
            ("full", JSON, 0),
            ("metadata", METADATA, 0),
            ("paged", JSON, 500),
        ] {
            all.add(
                format!("list of {works} works, {form}"),
                "ms",
                async |side, _| side.list(accept, limit, works).await,
            )
            .await?;
        }
    }

    for watchers in WATCHERS {
        all.add(
            format!("change to the last of {watchers} watchers, p99"),
            "ms",
            async |side, round| side.watch(watchers, round).await,
        )
        .await?;
    }

    let mut theirs = None;
    if let Some(real) = real {
        let begin = Instant::now();
        let real = real.restart().await?;
        let ready = millis(begin.elapsed());
        all.sides[1].until_watchable().await?;
        theirs = Some((ready, millis(begin.elapsed())));
        real.stop().await?;
    }
    // Killed like kube-apiserver, so that it has a journal to replay.
    process.kill().await?;
    let begin = Instant::now();
    let (process, client) = ApiProcess::start(dir).await?;
    Load::new(client, true).until_watchable().await?;
    let took = millis(begin.elapsed());
    let name = format!("start with {stored} works, until they can be watched");
    let mut figure = Figure::new(name, took, "ms");
    if let Some((ready, watchable)) = theirs {
        // It reports readiness before it has read any custom resource.
        figure = figure
            .below(watchable, "kube-apiserver, with etcd running")
            .params(json!({"kube_apiserver_ready_ms": ready}));
    }
    all.report.add(figure);
    process.end().await
}

#[allow(clippy::cast_precision_loss, reason = "far below 2^52")]
async fn memory(all: &mut Comparison, resident: &[f64]) -> Result<()> {
    let json = all.sides[0].work_bytes().await? as f64;
    let each = (resident[1] - resident[0]) / (WORKS[1] - WORKS[0]) as f64;
    let figure = Figure::new("memory of a stored work", each, "B");
    all.report.add(figure.control(json, "its JSON"));
    let mut figure = Figure::new(
        format!("memory with {} works", WORKS[1]),
        resident[1] / 1e6,
        "MB",
    );
    if let Some(real) = all.sides.get(1) {
        let theirs = real.resident_bytes().await?;
        figure = figure.below(theirs / 1e6, "kube-apiserver alone, same run");
    }
    all.report.add(figure);
    Ok(())
}
