//! Runs a hub and its agents under faults, in simulated time. One seed decides everything.
//!
//! ```text
//!  seed ─► plan ─► fleet ─┬─ process (hub, 3 agents) ─ link ─┬─ servers ─► invariants
//!                         └─ user ───────────────────────────┴─ broker
//! ```
//!
//! See `docs/reliability.md`, and `docs/adr/0031-simulation.md` for how it is made deterministic.

mod api_link;
mod broker;
mod defects;
mod disk;
mod fleet;
mod host;
mod invariants;
mod ledger;
mod link;
mod lock;
mod objects;
mod observer;
mod output;
mod plan;
mod process;
mod search;
mod servers;
mod sink;
mod system;
mod user;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail, ensure};
use clap::Parser;
use tokio::time::Instant;

use crate::fleet::{Fleet, Summary};
use crate::plan::Plan;

/// Runs a hub and its agents under faults, in simulated time.
#[derive(Parser)]
enum Command {
    /// Runs many seeds, and prints those that fail.
    Search {
        /// The number of seeds.
        #[arg(long, default_value_t = 100)]
        seeds: u64,
        /// Runs seeds for this long instead.
        #[arg(long, conflicts_with = "seeds")]
        minutes: Option<u64>,
        /// The first seed.
        #[arg(long, default_value_t = 0)]
        from: u64,
        /// Stops after this many failures.
        #[arg(long, default_value_t = 1)]
        failures: usize,
        /// Shrinks each failing plan, and writes it to this directory.
        #[arg(long)]
        keep: Option<PathBuf>,
    },
    /// Prints the plan of a seed.
    Plan { seed: u64 },
    /// Runs the plan in a file. Set MUSTER_LOG=muster_simulation=debug to see every write.
    Replay { file: PathBuf },
    /// Writes the source files that `defects.toml` names to another directory, with the defects.
    Plant {
        sources: PathBuf,
        copy: PathBuf,
        /// Another list of defects.
        #[arg(long)]
        list: Option<PathBuf>,
    },
    /// Searches for each planted defect. This needs a build of the planted sources.
    Defects {
        /// A part of the names.
        #[arg(default_value = "")]
        filter: String,
        /// The number of seeds after which a defect counts as missed.
        #[arg(long, default_value_t = 1_000)]
        seeds: u64,
    },
}

fn main() -> ExitCode {
    let result = match Command::parse() {
        Command::Search {
            seeds,
            minutes,
            from,
            failures,
            keep,
        } => {
            let began = Instant::now();
            let is_due = |seed: &u64| match minutes {
                Some(minutes) => began.elapsed().as_secs() / 60 < minutes,
                None => seed - from < seeds,
            };
            search((from..).take_while(is_due), failures, keep.as_deref())
        }
        Command::Plan { seed } => Plan::generate(seed)
            .to_json()
            .map(|it| print!("{it}"))
            .map_err(Into::into),
        Command::Replay { file } => replay(&file),
        Command::Plant {
            sources,
            copy,
            list,
        } => defects::plant(&sources, &copy, list.as_deref()),
        Command::Defects { filter, seeds } => defects::find(seeds, &filter),
    };
    if let Err(error) = &result {
        eprintln!("{error:#}");
    }
    ExitCode::from(u8::from(result.is_err()))
}

fn replay(file: &Path) -> Result<()> {
    let text = std::fs::read(file).with_context(|| format!("failed to read {}", file.display()))?;
    let plan: Plan = serde_json::from_slice(&text)?;
    system::begin(plan.seed);
    output::capture();
    // Stopping the fleet would only add to the log.
    let fleet = Box::leak(Box::new(Fleet::start(plan.settings)?));
    println!("{}", serde_json::to_string(&fleet.run(&plan)?)?);
    Ok(())
}

fn search(
    seeds: impl Iterator<Item = u64> + Send,
    limit: usize,
    keep: Option<&Path>,
) -> Result<()> {
    ensure!(cfg!(target_os = "linux"), "the simulation needs Linux");
    let outcomes = search::search(seeds, limit, None)?;
    let (mut total, mut failed, mut rolled_back) = (Summary::default(), 0, 0);
    for (seed, outcome) in &outcomes {
        match outcome {
            Ok(summary) => {
                rolled_back += u64::from(summary.has_rolled_back);
                total.faults += summary.faults;
                total.writes += summary.writes;
                total.seconds += summary.seconds;
                total.recovery_seconds = total.recovery_seconds.max(summary.recovery_seconds);
            }
            Err(failure) => {
                failed += 1;
                println!("seed {seed}: {failure}");
                if let Some(directory) = keep {
                    let plan = search::shrink(Plan::generate(*seed), failure)?;
                    let file = directory.join(format!("{seed}.json"));
                    std::fs::create_dir_all(directory)?;
                    std::fs::write(&file, plan.to_json()?)?;
                    println!("shrunk to {} steps: {}", plan.steps.len(), file.display());
                }
            }
        }
    }
    println!(
        "simulation: {} seeds, {rolled_back} with a rollback, {} faults, {} writes checked, {} simulated minutes, slowest recovery {} s",
        outcomes.len(),
        total.faults,
        total.writes,
        total.seconds / 60,
        total.recovery_seconds
    );
    if failed > 0 {
        bail!("{failed} of {} seeds failed", outcomes.len());
    }
    Ok(())
}
