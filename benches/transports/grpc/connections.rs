//! What 10,000 idle agents cost the hub that they are connected to over TLS.
//!
//! The hub runs in a process of its own. Each agent is a connection with one subscription.

use std::time::Duration;

use anyhow::Result;
use muster_cloudevents::bus::{Bus, Session};
use muster_grpc::client::Dialer;
use muster_grpc::proto::SubscriptionRequest;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::port::{Access, Port};
use crate::support::events::CODEC;
use crate::support::figure::{Figure, Report};
use crate::support::hub::cluster;
use crate::support::process::{self, Process, Usage};
use crate::support::rounds::slope;
use crate::support::servers;
use crate::support::size::{lasting, sized};

/// The program's argument that makes it the hub.
pub(crate) const HUB: &str = "grpc-hub";

/// How long the bench, and thus the hub, may run.
pub(super) const LIMIT: Duration = Duration::from_secs(900);
const STEP: usize = sized(2_000, 2);
const STEPS: usize = 5;
const SETTLE: Duration = lasting(1_000, 50);
const IDLE: Duration = lasting(60_000, 100);

/// Prints how to connect, and then its usage for each line of input.
pub(crate) fn run_hub() -> Result<()> {
    servers::block_on_for(LIMIT, async {
        let port = Port::start(true).await?;
        let mut source = port.agents.open(Session::default());
        tokio::spawn(async move { while source.events.recv().await.is_some() {} });
        println!("{}", serde_json::to_string(&port.access)?);
        let mut commands = process::commands();
        while commands.recv().await.is_some() {
            println!("{}", serde_json::to_string(&Usage::now()?)?);
        }
        Ok(())
    })
}

/// Connects all agents. Returns them, and the server's memory for each in KB.
#[allow(clippy::cast_precision_loss, reason = "all counts are far below 2^52")]
async fn connect(hub: &mut Process) -> Result<(JoinSet<()>, f64)> {
    let mut dialer = Dialer::new(hub.answer::<Access>().await?.options())?;
    let (mut agents, mut memory) = (JoinSet::new(), Vec::new());
    for _ in 0..STEPS {
        for _ in 0..STEP {
            let channel = dialer.dial().await?;
            let request = SubscriptionRequest {
                source: String::new(),
                cluster_name: cluster(agents.len()),
                data_type: CODEC.0.data_type().to_string(),
            };
            let mut events = channel.subscribe(request).await?.into_inner();
            agents.spawn(async move {
                while let Ok(Some(_)) = events.message().await {}
                drop(channel);
            });
        }
        sleep(SETTLE).await;
        memory.push((
            agents.len() as f64,
            hub.usage().await?.resident_kib as f64 * 1.024,
        ));
    }
    Ok((agents, slope(&memory)))
}

pub(super) async fn measure(report: &mut Report) -> Result<()> {
    let mut hub = Process::start(&[HUB])?;
    let (mut agents, memory) = connect(&mut hub).await?;
    let before = hub.usage().await?;
    sleep(IDLE).await;
    let cpu = hub.usage().await?.nanos_since(&before) / 1e9 * 60.0 / IDLE.as_secs_f64();
    anyhow::ensure!(agents.try_join_next().is_none(), "a subscription has ended");
    let name = format!(
        "the hub's memory for each of {} agents over TLS, slope",
        agents.len()
    );
    report.add(Figure::new(name, memory, "KB"));
    let name = "the hub's CPU for a minute of their heartbeats";
    report.add(Figure::new(name, cpu, "s").below(60.0, "one core"));
    hub.kill().await
}
