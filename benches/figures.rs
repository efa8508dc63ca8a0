//! The benches: `figures BENCH [GOAL…]` runs one and prints its figures, all or those of the goals.
//!
//! Use `benches/run` to run them. Each bench has its own file.

mod api_server;
mod builds;
mod encryption;
mod event_hub;
mod event_resync;
mod event_rollout;
mod event_throughput;
mod feedback_burst;
mod feedback_latency;
mod grpc;
mod guarded_rollout;
mod idle_agent;
mod irrelevant_changes;
mod joining;
mod large_set;
mod many_agents;
mod many_sets;
mod many_sockets;
mod outage;
mod real_agent;
mod results;
mod rollout;
mod rule_sinks;
mod rules;
mod scale;
mod spec_delivery;
mod startup;
mod status_event;
mod status_latency;
mod stores;
mod support;
#[path = "../tests/support/mod.rs"]
#[allow(
    dead_code,
    unused_imports,
    clippy::large_futures,
    reason = "made for the stories; a bench needs the servers alone"
)]
mod tests_support;
mod watched_objects;

use anyhow::{Result, bail};

/// The program's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> Result<()> {
    // cargo adds `--bench`.
    let bench = std::env::args().skip(1).find(|arg| !arg.starts_with('-'));
    match bench.as_deref() {
        Some("api_server") => api_server::run(),
        Some("builds") => builds::run(),
        Some("event_hub") => event_hub::run(),
        Some("event_resync") => event_resync::run(),
        Some("event_rollout") => event_rollout::run(),
        Some("event_throughput") => event_throughput::run(),
        Some("feedback_burst") => feedback_burst::run(),
        Some("feedback_latency") => feedback_latency::run(),
        Some("grpc") => grpc::run(),
        Some("guarded_rollout") => guarded_rollout::run(),
        Some("idle_agent") => idle_agent::run(),
        Some("irrelevant_changes") => irrelevant_changes::run(),
        Some("joining") => joining::run(),
        Some("large_set") => large_set::run(),
        Some("many_agents") => many_agents::run(),
        Some("many_sockets") => many_sockets::run(),
        Some("real_agent") => real_agent::run(),
        Some("rollout") => rollout::run(),
        Some("rule_sinks") => rule_sinks::run(),
        Some("rules") => rules::run(),
        Some("many_sets") => many_sets::run(),
        Some("outage") => outage::run(),
        Some("scale") => scale::run(),
        Some("spec_delivery") => spec_delivery::run(),
        Some("startup") => startup::run(),
        Some("status_event") => {
            status_event::run();
            Ok(())
        }
        Some("status_latency") => status_latency::run(),
        Some("encryption") => encryption::run(),
        Some("stores") => stores::run(),
        Some("watched_objects") => watched_objects::run(),
        Some("results") => results::run(),
        // The child processes of benches.
        Some(many_sockets::BROKER) => many_sockets::run_broker(),
        Some(grpc::HUB) => grpc::run_hub(),
        Some(stores::STORE) => stores::run_store(),
        Some(large_set::HUB) => large_set::run_hub(),
        Some(scale::HUB) => scale::run_hub(),
        Some(support::agent::ARGUMENT) => support::agent::run(),
        Some(support::api_process::ARGUMENT) => support::api_process::run(),
        Some(support::event_side::ARGUMENT) => support::event_side::run(),
        Some(support::watcher::ARGUMENT) => support::watcher::run(),
        other => bail!("no bench {other:?}; benches/run --list tells which there are"),
    }
}
