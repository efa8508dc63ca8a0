//! P12: the memory of an agent among many in one process.
//!
//! The agents have no works, and share one hub and one cluster without sockets. Each figure includes
//! what their watches cost those servers.

use std::time::Duration;

use anyhow::Result;
use serde_json::json;
use tokio::time::sleep;

use crate::support::figure::{Figure, Report};
use crate::support::hub::Hub;
use crate::support::machine::resident_kib;
use crate::support::rounds::slope;
use crate::support::servers::{self, until};
use crate::support::size::{lasting, sized};

const STEP: usize = sized(2_000, 4);
const STEPS: usize = 5;
const SETTLE: Duration = lasting(2_000, 100);

/// The goal, and what an agent takes among many in one process of OCM, in KB.
const MAX_KB: f64 = 20.0;
const OCM_KB: f64 = 806.0;

#[allow(clippy::cast_precision_loss, reason = "all counts are far below 2^52")]
pub(crate) fn run() -> Result<()> {
    servers::block_on(async {
        let hub = Hub::start(0).await?;
        let spoke = servers::spoke_api().await?;
        let (mut agents, mut points) = (Vec::new(), Vec::new());
        for _ in 0..STEPS {
            for _ in 0..STEP {
                let deps = hub.agent_deps(agents.len(), spoke.client());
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
        let name = format!("memory for each of {} agents, slope (part)", agents.len());
        Report::start().add(
            Figure::new("P12", name, each, "KB")
                .below(OCM_KB, "OCM work agents in one process, recorded")
                .met_in_full(each <= MAX_KB)
                .params(json!({"allocator": "mimalloc", "resident_kb_by_agents": points})),
        );
        Ok(())
    })
}
