//! P12: the memory of 10,000 agents that are connected to the embedded broker.
//!
//! The broker runs in a process of its own, because a process may open only 20,000 files. Each agent
//! here is the event client with its socket, like those of the recorded baseline. `many_agents`
//! measures the actors.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use muster_cloudevents::Agent;
use muster_cloudevents::client::{AgentClient, ClientOptions, ConnectionState};
use muster_cloudevents::document::DocumentCodec;
use muster_cloudevents::memory::MemoryStore;
use serde_json::json;
use tokio::time::sleep;

use crate::support::events::{CODEC, agent_of, broker, dialect, mqtt};
use crate::support::figure::{Figure, Report};
use crate::support::hub::cluster;
use crate::support::process::{self, Process, Usage};
use crate::support::rounds::slope;
use crate::support::servers;
use crate::support::size::{lasting, sized};

/// The program's argument that makes it the broker.
pub(crate) const BROKER: &str = "broker";

const STEP: usize = sized(2_000, 4);
const AT_ONCE: usize = sized(20, 2);
const STEPS: usize = 5;
const SETTLE: Duration = lasting(1_000, 100);
const LIMIT: Duration = Duration::from_secs(600);

/// The goal, and what an agent takes among many in one process of OCM, in KB.
const MAX_KB: f64 = 20.0;
const OCM_KB: f64 = 806.0;

/// Prints the broker's address, and then its usage for each line of input.
pub(crate) fn run_broker() -> Result<()> {
    servers::block_on_for(LIMIT, async {
        let broker = broker(0).await?;
        println!("{}", json!(broker.address()));
        let mut commands = process::commands();
        while commands.recv().await.is_some() {
            println!("{}", serde_json::to_string(&Usage::now()?)?);
        }
        Ok(())
    })
}

#[allow(clippy::cast_precision_loss, reason = "all counts are far below 2^52")]
pub(crate) fn run() -> Result<()> {
    servers::block_on_for(LIMIT, async {
        let mut broker = Process::start(&[BROKER])?;
        let address: String = broker.answer().await?;
        let codec = DocumentCodec::<u32, u32>::new(CODEC.0.data_type());
        let (mut agents, mut ours, mut of_broker) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..STEPS {
            for _ in 0..STEP / AT_ONCE {
                let mut states = Vec::new();
                for _ in 0..AT_ONCE {
                    let cluster = cluster(agents.len());
                    let agent =
                        Agent::new(agent_of(&cluster), &*cluster, dialect(), codec.clone())?;
                    let store = Arc::new(MemoryStore::new(codec.clone()));
                    let client = AgentClient::new(agent, store, ClientOptions::default());
                    agents.push(client.subscribe(&mqtt(&address, &agent_of(&cluster))?));
                    states.push(client.state());
                }
                for mut state in states {
                    state
                        .wait_for(|state| *state == ConnectionState::Subscribed)
                        .await?;
                }
            }
            sleep(SETTLE).await;
            let point = |usage: Usage| (agents.len() as f64, usage.resident_kib as f64 * 1.024);
            ours.push(point(Usage::now()?));
            of_broker.push(point(broker.usage().await?));
        }
        let mut report = Report::start();
        let name = format!(
            "memory for each of {} connected event clients, slope",
            agents.len()
        );
        report.add(
            Figure::new("P12", name, slope(&ours), "KB")
                .below(OCM_KB, "OCM work agents in one process, recorded")
                .met_in_full(slope(&ours) <= MAX_KB),
        );
        let name = "the broker's memory for each of them, slope";
        report.add(
            Figure::new("P12", name, slope(&of_broker), "KB").below(1.7, "mosquitto, recorded"),
        );
        Ok(())
    })
}
