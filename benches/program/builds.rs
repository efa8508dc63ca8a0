//! The time of the quick start's first build, and the size of the edge agent.
//!
//! Each build takes minutes, so the quick form only counts their crates.

use std::collections::BTreeSet;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::json;

use crate::support::figure::{Figure, Report};
use crate::support::machine::{children_cpu, monotonic};
use crate::support::size::SMOKE_RUN;

/// The features of the two builds, as the README gives them.
const DEMO: &str = "--no-default-features --features demo";
const EDGE: &str = "--no-default-features --features edge";

const SMALLEST_LINK: &str = "-C link-arg=-Wl,-z,pack-relative-relocs,--icf=all";

#[allow(clippy::cast_precision_loss, reason = "all counts are far below 2^52")]
pub(crate) fn run() -> Result<()> {
    let mut report = Report::start();
    let all = crates("")? as f64;
    for (name, features) in [("the quick start", DEMO), ("the edge agent", EDGE)] {
        let figure = Figure::new(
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
    let (started, before) = (monotonic(), children_cpu()?);
    cargo(&format!("build {DEMO} {target}"))?;
    let took = monotonic().saturating_sub(started);
    let cpu = children_cpu()?.saturating_sub(before);
    cargo(&format!("run {DEMO} {target} -- demo --once"))?;
    let name = "first build of the quick start, with its crates downloaded";
    report.add(Figure::new(name, took.as_secs_f64(), "s").params(json!({"cpu_s": cpu.as_secs()})));

    cargo(&format!(
        "rustc --profile edge {EDGE} --bin muster --target-dir target -- {SMALLEST_LINK}"
    ))?;
    let size = std::fs::metadata("target/edge/muster")?.len() as f64 / 1e6;
    report.add(Figure::new("size of the edge agent", size, "MB"));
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
