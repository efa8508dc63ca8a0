//! The benches: `figures BENCH` runs one and prints its figures.
//!
//! Use `benches/run` to run them. Each bench has its own file.

mod agent {
    pub(crate) mod feedback_latency;
    pub(crate) mod idle_agent;
}
mod connected;
mod hub {
    pub(crate) mod large_set;
    pub(crate) mod many_sets;
    pub(crate) mod outage;
    pub(crate) mod queries;
    pub(crate) mod rollout;
    pub(crate) mod scale;
    pub(crate) mod tree;
}
mod storage {
    pub(crate) mod encryption;
    pub(crate) mod stores;
}
mod transports {
    pub(crate) mod event_hub;
    pub(crate) mod event_resync;
    pub(crate) mod restarts;
}
mod watch_rules {
    pub(crate) mod rules;
}
mod results;
mod support;
#[path = "../tests/support/mod.rs"]
#[allow(
    dead_code,
    unused_imports,
    clippy::large_futures,
    reason = "made for the stories; a bench needs the servers alone"
)]
mod tests_support;
mod versus;

use anyhow::{Result, bail};

/// The program's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<()> {
    let bench = std::env::args().nth(1);
    match bench.as_deref() {
        Some("feedback_latency") => agent::feedback_latency::run(),
        Some("idle_agent") => agent::idle_agent::run(),
        Some("connected") => connected::run(),
        Some("platform") => connected::platform::run(),
        Some("wire") => connected::wire::run(),
        Some("large_set") => hub::large_set::run(),
        Some("many_sets") => hub::many_sets::run(),
        Some("outage") => hub::outage::run(),
        Some("queries") => hub::queries::run(),
        Some("rollout") => hub::rollout::run(),
        Some("scale") => hub::scale::run(),
        Some("tree") => hub::tree::run(),
        Some("encryption") => storage::encryption::run(),
        Some("stores") => storage::stores::run(),
        Some("event_hub") => transports::event_hub::run(),
        Some("event_resync") => transports::event_resync::run(),
        Some("restarts") => transports::restarts::run(),
        Some("rules") => watch_rules::rules::run(),
        Some("versus") => versus::run(),
        Some("results") => results::run(),
        // The child processes of benches.
        Some(storage::stores::STORE) => storage::stores::run_store(),
        Some(hub::large_set::HUB) => hub::large_set::run_hub(),
        Some(connected::fleet::STAND_INS) => connected::fleet::run(),
        Some(hub::scale::HUB) => hub::scale::run_hub(),
        Some(support::agent::ARGUMENT) => support::agent::run(),
        Some(support::event_side::ARGUMENT) => support::event_side::run(),
        Some(support::watcher::ARGUMENT) => support::watcher::run(),
        other => bail!("no bench {other:?}; benches/run --list tells which there are"),
    }
}
