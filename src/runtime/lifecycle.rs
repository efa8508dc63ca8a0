//! The order in which the components of a process start and stop.
//!
//! ```text
//! start:  telemetry ► broker ► hub API ► hub's actors ► clusters ► agents ► lease
//! stop:   agents ► hub's actors ► lease ► broker ► clusters ► hub API ► telemetry
//! ```
//!
//! The hub's actors are PlacementResolver, ReplicaSets, FinishedWorks and, where works travel as
//! events, WorkSource.
//!
//! Agents stop first, while the hub still takes their last status; the hub's controllers next,
//! while its API still takes theirs; the API servers last, when nobody writes any more.
//!
//! One part of a process may work under a lease: the hub's actors on a Kubernetes cluster, or, in a
//! process of agents alone, clusters and agents. That part starts when the lease is taken,
//! by [`Runtime::work`], and the process counts as ready before, so that a rolling replacement does
//! not wait for itself. The lease is given back when no other actor is left.
//!
//! What a hub does whether it holds the lease or not can be done by several: it creates missing
//! CRDs and registers the configured clusters, whose agents, if they run in this process, do not
//! wait for the lease either.

use std::net::SocketAddr;
use std::time::Duration;

use kube::Client;
use kube::config::Kubeconfig;
use tokio::sync::watch;
use tracing::warn;

use super::agents::Agents;
use super::context::Context;
use super::events::Links;
use super::hub::Hub;
use super::lease::{self, Lease};
use super::telemetry_server::TelemetryServer;
use super::{Roles, StartError};
use crate::settings::{Driver, Settings};
use crate::telemetry::Telemetry;

/// How long a stop waits for each group of actors. Kubernetes gives a pod 30 seconds; three groups
/// of eight leave a reserve.
const STOP_LIMIT: Duration = Duration::from_secs(8);
/// How long actors that have answered a stop may take to be gone, before the lease is kept because
/// of them. More is for those that did not answer, and they have had their time.
const LAST_WORDS_LIMIT: Duration = Duration::from_secs(1);

/// Why a process that has started must end.
#[derive(Debug, thiserror::Error)]
pub enum WorkError {
    /// The agents could not start when their turn came.
    #[error(transparent)]
    Start(#[from] StartError),
    /// Another process may work soon.
    #[error("{why}")]
    Lost {
        /// Which lease it was, and how it was lost.
        why: String,
        /// How long the stop may take until another may begin.
        grace: Duration,
    },
}

/// The component that starts once the lease is acquired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Waiting {
    Agents,
    Controllers,
}

/// A running process.
#[derive(Debug)]
pub struct Runtime {
    context: Context,
    telemetry: Option<TelemetryServer>,
    links: Option<Links>,
    hub: Option<Hub>,
    agents: Agents,
    lease: Option<Lease>,
    waiting: Option<Waiting>,
}

impl Runtime {
    /// Starts what `roles` asks for. To be called inside an actix system whose tokio runtime has
    /// worker threads.
    ///
    /// # Errors
    ///
    /// The first part that does not start; what was started before is stopped again.
    pub async fn start(
        settings: &Settings,
        roles: Roles,
        telemetry: Option<Telemetry>,
    ) -> Result<Self, StartError> {
        let mut runtime = Self {
            context: Context::new(),
            telemetry: None,
            links: None,
            hub: None,
            agents: Agents::default(),
            lease: None,
            waiting: None,
        };
        // Probes are served first, and must not say ready before everything else is there.
        let start = runtime.context.health.stream("start");
        match runtime.start_parts(settings, roles, telemetry).await {
            Ok(()) => {
                drop(start);
                Ok(runtime)
            }
            Err(error) => {
                runtime.stop().await;
                Err(error)
            }
        }
    }

    async fn start_parts(
        &mut self,
        settings: &Settings,
        roles: Roles,
        telemetry: Option<Telemetry>,
    ) -> Result<(), StartError> {
        if roles == Roles::Agents && settings.clusters.is_empty() {
            return Err(StartError::NoClusters);
        }
        if roles == Roles::Agents && settings.transport.driver == Driver::Loopback {
            return Err(StartError::LoopbackWithoutHub);
        }
        if let Some(telemetry) = telemetry {
            let server = TelemetryServer::start(settings, roles, telemetry, &self.context).await?;
            self.telemetry = Some(server);
        }
        if Links::needed(settings) {
            self.links = Some(Links::start(settings).await?);
        }
        if roles.hub() {
            self.hub = Some(Hub::start(settings, self.links.as_ref(), &self.context).await?);
        }
        let lease = lease::wanted(roles, settings, self.hub_client()).await;
        let lease = lease.map_err(StartError::Lease)?;
        match (&mut self.hub, &lease) {
            (Some(hub), None) => hub.start_controllers(),
            (Some(_), Some(_)) => self.waiting = Some(Waiting::Controllers),
            (None, Some(_)) => self.waiting = Some(Waiting::Agents),
            (None, None) => {}
        }
        let agents_wait = self.waiting == Some(Waiting::Agents);
        if roles.agents() && !agents_wait && !settings.clusters.is_empty() {
            self.start_agents(settings).await?;
        }
        // Last, so that a process that cannot start never holds the lease.
        if let Some((client, lease)) = lease {
            let Context {
                io,
                registry,
                health,
                ..
            } = self.context.clone();
            self.lease = Some(Lease::start(client, lease, io, registry, health));
        }
        Ok(())
    }

    async fn start_agents(&mut self, settings: &Settings) -> Result<(), StartError> {
        let (hub, links) = (self.hub_client(), self.links.as_ref());
        self.agents
            .start(settings, hub.as_ref(), links, &self.context)
            .await
    }

    /// Starts the component that waits for the lease and forwards changed settings to the agents.
    /// Returns why the process must exit; without a lease it never returns.
    pub async fn work(&mut self, mut settings: watch::Receiver<Settings>) -> WorkError {
        let waiting = self.waiting.take();
        if waiting == Some(Waiting::Agents) && taken(&mut self.lease).await {
            // The settings may have changed during the wait.
            let settings = settings.borrow_and_update().clone();
            if let Err(error) = self.start_agents(&settings).await {
                return error.into();
            }
        }
        let (agents, lease, hub) = (&self.agents, &mut self.lease, self.hub.as_mut());
        // The agents of this process follow its settings while its hub waits.
        let led = async {
            if let (Some(Waiting::Controllers), Some(hub)) = (waiting, hub)
                && taken(lease).await
            {
                hub.start_controllers();
            }
            lost(lease).await
        };
        tokio::select! {
            lost = led => lost,
            never = agents.follow(settings) => match never {},
        }
    }

    /// A client of the hub's API, where this process runs a hub.
    pub fn hub_client(&self) -> Option<Client> {
        self.hub.as_ref().map(Hub::client)
    }

    /// Access to the embedded hub API for others.
    pub fn hub_kubeconfig(&self) -> Option<Kubeconfig> {
        self.hub.as_ref().and_then(Hub::kubeconfig)
    }

    /// Where the MQTT broker of this process listens.
    pub fn broker_address(&self) -> Option<SocketAddr> {
        self.links.as_ref().and_then(Links::broker_address)
    }

    /// Where metrics and probes are served.
    pub fn telemetry_address(&self) -> Option<SocketAddr> {
        self.telemetry.as_ref().map(TelemetryServer::address)
    }

    /// A client of a cluster whose agent runs here.
    pub fn cluster_client(&self, name: &str) -> Option<Client> {
        self.agents.spoke_client(name)
    }

    /// Reasons why this process is not ready.
    pub fn not_ready(&self) -> Vec<String> {
        self.context.not_ready()
    }

    /// Stops everything in order. Returns the actors that did not end, which is a defect.
    pub async fn stop(self) -> Vec<String> {
        self.stop_within(STOP_LIMIT).await
    }

    /// [`Self::stop`] with another time for each group of actors.
    pub(crate) async fn stop_within(mut self, limit: Duration) -> Vec<String> {
        let registry = &self.context.registry;
        self.agents.stop_actors(limit).await;
        if let Some(hub) = &self.hub {
            hub.stop_controllers(limit).await;
        }
        // Who still works keeps the lease: it lapses when the process is gone.
        if let Some(lease) = &self.lease
            && registry.ended_but(1, LAST_WORDS_LIMIT).await.is_ok()
        {
            lease.give_back(STOP_LIMIT).await;
        }
        let left = registry.ended(limit).await.err().unwrap_or_default();
        if !left.is_empty() {
            warn!(actors = ?left, "actors did not stop in time");
        }
        self.context.shutdown.cancel();
        self.agents.close_works().await;
        if let Some(links) = self.links {
            links.stop().await;
        }
        self.agents.stop_spokes().await;
        if let Some(hub) = self.hub {
            hub.stop().await;
        }
        self.context.tasks.close();
        self.context.tasks.wait().await;
        if let Some(telemetry) = self.telemetry {
            telemetry.drain(STOP_LIMIT).await;
        }
        left
    }
}

/// Waits until the lease is taken; `false` if it never will be.
async fn taken(lease: &mut Option<Lease>) -> bool {
    match lease {
        Some(lease) => lease.taken().await,
        None => false,
    }
}

/// Waits until the lease is lost; for ever without one.
async fn lost(lease: &mut Option<Lease>) -> WorkError {
    let Some(lease) = lease else {
        return std::future::pending().await;
    };
    WorkError::Lost {
        why: lease.lost().await,
        grace: lease.grace(),
    }
}
