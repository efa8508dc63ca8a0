//! How soon a status reaches the hub's API, and how soon a hub and an agent with
//! 10,000 unchanged works agree after the agent has reconnected. All run in one process.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use futures::{StreamExt, TryStreamExt};
use kube::api::{ListParams, Patch, PatchParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, ResourceExt};
use muster_api::work::RawManifestWork;
use muster_cloudevents::bus::Bus;
use muster_workclient::events::{AgentWorks, EventLink};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::port::Port;
use crate::support::event_side::{CLUSTER, hub_with_works};
use crate::support::events::{
    Counted, Meter, agent_events, agent_of, broker, mqtt, source_session,
};
use crate::support::figure::{Figure, Report};
use crate::support::fixtures;
use crate::support::machine::{millis, monotonic};
use crate::support::rounds::{Ratio, median};
use crate::support::size::{lasting, sized};

const WORKS: usize = sized(10_000, 20);
const ROUNDS: usize = sized(9, 1);
const STATUSES: usize = sized(200, 3);
/// Both sides resend the last minute's events after a reconnect, so the resync waits that long.
const SILENCE: Duration = lasting(65_000, 100);
const QUIET_PERIOD: Duration = Duration::from_millis(300);

/// A hub and its agent.
struct Pair {
    hub: Api<RawManifestWork>,
    link: EventLink,
    agent: AgentWorks,
    /// Counts the traffic of both.
    meter: Arc<Meter>,
}

impl Pair {
    async fn start(hub_bus: impl Bus, agent_bus: impl Bus, is_direct: bool) -> Result<Self> {
        let (client, meter) = (hub_with_works(WORKS).await?, Arc::new(Meter::default()));
        let mut session = source_session(client.clone())?;
        let events = watcher(Api::all(client.clone()), watcher::Config::default());
        let mut events = events.filter_map(async |event| event.ok()).boxed();
        session.load(&mut events).await;
        let link = session.join(&Counted::new(hub_bus, Arc::clone(&meter)));
        tokio::spawn(session.run(events));
        let agent_bus = Counted::new(agent_bus, Arc::clone(&meter));
        let mut events = agent_events(CLUSTER);
        events.options.is_direct = is_direct;
        let agent = AgentWorks::start(events, &agent_bus).await?;
        let pair = Self {
            hub: Api::namespaced(client, CLUSTER),
            link,
            agent,
            meter,
        };
        let names = loop {
            pair.settle(2).await;
            let works = pair.works().list_metadata(&ListParams::default()).await?;
            if works.items.len() == WORKS {
                break works.into_iter().map(|work| work.name_any());
            }
        };
        for name in names {
            pair.report(&name, "first").await?;
        }
        pair.settle(2).await;
        Ok(pair)
    }

    fn works(&self) -> Api<RawManifestWork> {
        Api::namespaced(self.agent.client(), CLUSTER)
    }

    async fn report(&self, name: &str, message: &str) -> Result<()> {
        let mut status = fixtures::event_status(1);
        status["conditions"][0]["message"] = json!(message);
        let patch = Patch::Merge(json!({"status": status}));
        self.works()
            .patch_status(name, &PatchParams::default(), &patch)
            .await?;
        Ok(())
    }

    /// Waits for this many subscriptions and then for silence. Returns the milliseconds from the last
    /// subscription to the last event.
    async fn settle(&self, sessions: u64) -> f64 {
        loop {
            let traffic = self.meter.read();
            let last = Duration::from_nanos(traffic.last_nanos);
            if traffic.sessions >= sessions
                && traffic.received == traffic.handled
                && self.link.waiting() + self.agent.link().waiting() == 0
                && monotonic().saturating_sub(last) > QUIET_PERIOD
            {
                return millis(last.saturating_sub(Duration::from_nanos(traffic.subscribed_nanos)));
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Returns the milliseconds from each status write of the agent to a watch on the hub.
    async fn latencies(&self) -> Result<Vec<f64>> {
        let first = self.hub.list(&ListParams::default().limit(1)).await?;
        let name = first.items.first().context("the hub has works")?.name_any();
        let one = watcher::Config::default().fields(&format!("metadata.name={name}"));
        let mut changes = watcher(self.hub.clone(), one).applied_objects().boxed();
        changes.try_next().await?;
        let mut latencies = Vec::new();
        for number in 0..STATUSES {
            let (message, begin) = (number.to_string(), Instant::now());
            tokio::try_join!(self.report(&name, &message), async {
                Ok(changes.try_next().await?)
            })?;
            latencies.push(millis(begin.elapsed()));
            sleep(Duration::from_millis(5)).await;
        }
        Ok(latencies)
    }
}

pub(super) async fn measure(report: &mut Report) -> Result<()> {
    let (port, mut running) = (Port::start(false).await?, broker(0).await?);
    let address = running.address();
    let client = |id: &str| mqtt(&address.to_string(), id);
    let grpc = Pair::start(port.agents.clone(), port.access.bus(CLUSTER)?, true).await?;
    let mqtt = Pair::start(client("hub-source")?, client(&agent_of(CLUSTER))?, false).await?;
    sleep(SILENCE).await;
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let sessions = grpc.meter.read().sessions;
        port.server.set_leading(false);
        port.server.set_leading(true);
        ours.push(grpc.settle(sessions + 1).await);
        let sessions = mqtt.meter.read().sessions;
        running.stop().await;
        running = broker(address.port()).await?;
        theirs.push(mqtt.settle(sessions + 2).await);
    }
    let name = format!("resync of {WORKS} unchanged works over gRPC");
    report.add(
        Figure::new(name, median(&ours), "ms")
            .in_rounds(
                median(&theirs),
                "the same over muster's broker, alternating",
                Ratio::of(&theirs, &ours),
            )
            .params(json!({"ms_of_rounds": ours})),
    );
    let (ours, theirs) = (grpc.latencies().await?, mqtt.latencies().await?);
    let name = "from an agent's status to a watch on the hub, over gRPC, p50";
    report.add(
        Figure::new(name, median(&ours), "ms")
            .below(median(&theirs), "the same over muster's broker"),
    );
    running.stop().await;
    Ok(())
}
