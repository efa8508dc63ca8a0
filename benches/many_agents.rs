//! P12: the memory of an agent among many in one process.
//!
//! The agents have no works, and share a hub, a few clusters and the clients for them, without
//! sockets. The figure includes what their watches cost those servers. For comparison, kube's
//! watcher runs the two watches of an agent alone.

use std::time::Duration;

use anyhow::Result;
use futures::StreamExt;
use kube::runtime::watcher;
use kube::{Api, Client};
use muster_api::work::{AppliedManifestWork, RawManifestWork};
use serde_json::json;
use tokio::time::sleep;

use crate::support::figure::{Figure, Report};
use crate::support::hub::Hub;
use crate::support::machine::resident_kib;
use crate::support::rounds::slope;
use crate::support::servers::{self, until};
use crate::support::size::{lasting, sized};

const STEP: usize = sized(20_000, 4);
/// Agents that share a cluster, and pairs of bare watches in a step.
const GROUP: usize = sized(2_000, 2);
const STEPS: usize = 5;
const SETTLE: Duration = lasting(2_000, 100);

/// The goal, and what an agent takes among many in one process of OCM, in KB.
const MAX_KB: f64 = 20.0;
const OCM_KB: f64 = 806.0;

#[allow(clippy::cast_precision_loss, reason = "all counts are far below 2^52")]
pub(crate) fn run() -> Result<()> {
    servers::block_on_for(Duration::from_secs(600), async {
        let hub = Hub::start(0).await?;
        let mut spokes = vec![servers::spoke_api().await?];
        let mut spoke = spokes[0].client();
        let of_kube = bare_watches(&hub.client, &spoke).await?;
        let (mut agents, mut points) = (Vec::new(), Vec::new());
        for _ in 0..STEPS {
            for _ in 0..STEP {
                if agents.len() % GROUP == 0 {
                    let api = servers::spoke_api().await?;
                    spoke = api.client();
                    spokes.push(api);
                }
                let deps = hub.agent_deps(agents.len(), spoke.clone());
                agents.push(muster_agent::start(deps));
                // Lets the agent begin, so that they do not all list at once.
                tokio::task::yield_now().await;
            }
            sleep(SETTLE).await;
            let is_ready = async || Ok(hub.deps.health.not_ready().is_empty());
            until(Duration::from_secs(60), "all agents to list", is_ready).await?;
            points.push((agents.len() as f64, resident_kib()? as f64 * 1.024));
        }
        let each = slope(&points);
        let name = format!("memory for each of {} agents, slope", agents.len());
        Report::start().add(
            Figure::new("P12", name, each, "KB")
                .below(OCM_KB, "OCM work agents in one process, recorded")
                .met_in_full(each <= MAX_KB)
                .params(json!({"kb_of_two_kube_watchers": of_kube}))
                .params(json!({"allocator": "mimalloc", "resident_kb_by_agents": points})),
        );
        // Stopping them would take longer than starting them.
        std::process::exit(0)
    })
}

/// Returns the KB that a watch of works and one of records take together.
#[allow(clippy::cast_precision_loss, reason = "all counts are far below 2^52")]
async fn bare_watches(hub: &Client, spoke: &Client) -> Result<f64> {
    let mut points = Vec::new();
    for step in 1..=STEPS {
        for index in 0..GROUP {
            let works: Api<RawManifestWork> =
                Api::namespaced(hub.clone(), &format!("bare-{index}"));
            let records: Api<AppliedManifestWork> = Api::all(spoke.clone());
            tokio::spawn(watcher(works, watcher::Config::default()).count());
            tokio::spawn(watcher(records, watcher::Config::default()).count());
            tokio::task::yield_now().await;
        }
        sleep(SETTLE / 4).await;
        points.push(((step * GROUP) as f64, resident_kib()? as f64 * 1.024));
    }
    Ok(slope(&points))
}
