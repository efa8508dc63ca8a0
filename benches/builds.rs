//! START, P12: the time of the quick start's first build, and the size of the edge agent.
//!
//! Each build takes minutes, so the quick form only counts their crates.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::json;

use crate::support::figure::{Figure, Report};
use crate::support::machine::{children_cpu, monotonic};
use crate::support::size::SMOKE_RUN;

/// The features of the two builds, as the README gives them.
const DEMO: &str = "--no-default-features --features demo";
const EDGE: &str = "--no-default-features --features edge";

const SMALLEST_LINK: &str = "-C link-arg=-Wl,-z,pack-relative-relocs,--icf=all";

/// The goals.
const MAX_BUILD: Duration = Duration::from_secs(120);
const MAX_EDGE_MB: f64 = 20.0;

#[allow(clippy::cast_precision_loss, reason = "all counts are far below 2^52")]
pub(crate) fn run() -> Result<()> {
    let mut report = Report::start();
    let all = crates("")? as f64;
    for (goal, name, features) in [
        ("START", "the quick start", DEMO),
        ("P12", "the edge agent", EDGE),
    ] {
        let figure = Figure::new(
            goal,
            format!("crates in {name}"),
            crates(features)? as f64,
            "crates",
        );
        report.add(figure.below(all, "with all features"));
    }
    if SMOKE_RUN {
        return Ok(());
    }
    let dir = tempfile::tempdir()?;
    let target = format!("--profile quick --target-dir {}", dir.path().display());
    let cpu_of = |command: &str| {
        let before = children_cpu()?;
        cargo(&format!("{command} {DEMO} {target}"))?;
        anyhow::Ok(children_cpu()?.saturating_sub(before))
    };
    let own_cpu_of = |command: &str| {
        cargo(&format!("clean --workspace {target}"))?;
        cpu_of(command)
    };
    let started = monotonic();
    let all = cpu_of("build")?;
    let took = monotonic().saturating_sub(started);
    cargo(&format!("run {DEMO} {target} -- demo --once"))?;
    let dependencies = all.saturating_sub(own_cpu_of("build")?);
    // The first check includes the dependencies.
    cpu_of("check")?;
    let cores = std::thread::available_parallelism()?.get() as f64;
    let floor = (dependencies + own_cpu_of("check")?).as_secs_f64() / cores;
    let name = "first build of the quick start, with its crates downloaded";
    report.add(
        Figure::new("START", name, took.as_secs_f64(), "s")
            .met(took <= MAX_BUILD)
            .floor(
                MAX_BUILD.as_secs_f64(),
                floor,
                "the CPU time to build its dependencies and only type-check muster, spread over all cores",
            )
            .params(json!({"cpu_s": all.as_secs(), "cpu_s_of_dependencies": dependencies.as_secs()})),
    );

    cargo(&format!(
        "rustc --profile edge {EDGE} --bin muster --target-dir target -- {SMALLEST_LINK}"
    ))?;
    let size = std::fs::metadata("target/edge/muster")?.len() as f64 / 1e6;
    let figure = Figure::new("P12", "size of the edge agent", size, "MB");
    report.add(
        figure
            .below(90.0, "OCM work agent, stripped, recorded")
            .met(size <= MAX_EDGE_MB),
    );
    Ok(())
}

fn crates(features: &str) -> Result<usize> {
    let tree = cargo(&format!(
        "tree -p muster --edges normal,build --prefix none {features}"
    ))?;
    let names = tree.lines().map(|line| line.trim_end_matches(" (*)"));
    Ok(names.collect::<BTreeSet<_>>().len())
}

fn cargo(arguments: &str) -> Result<String> {
    let output = Command::new("cargo")
        .arg("--locked")
        .args(arguments.split_whitespace())
        .output()?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}
