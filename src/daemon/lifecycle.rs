//! The order in which the components of a process start and stop.
//!
//! ```text
//! start:  telemetry ► broker ► hub API ► hub's actors ► clusters ► agents ► lease
//! stop:   agents ► hub's actors ► lease ► broker ► clusters ► hub API ► telemetry
//! ```
//!
//! `hub/controllers.rs` lists the hub's actors.
//!
//! Agents stop first, while the hub can still receive their final status. The hub's controllers
//! follow, while its API still accepts their writes. The API servers stop once no writers remain.
//!
//! A lease may guard one component: the actors of a hub on Kubernetes, or the clusters and agents
//! of an agent-only process. [`Daemon::run`] starts it once the lease is acquired. The process
//! reports ready while it waits, so that a rolling update does not deadlock; an agent first has to
//! reach its hub. The lease is released after all other actors have stopped.
//!
//! Agents also stop when a new pod asks for the lease. The process then stands by, and starts them
//! again if the lease comes back.
//!
//! A hub on a shared store keeps serving its API when it loses the lease, and competes again.
//!
//! Even without the lease, a hub creates missing CRDs and registers the configured clusters, which
//! is safe to do concurrently. Agents in the same process do not wait for the lease either.

use std::net::SocketAddr;
use std::time::Duration;

use kube::Client;
use kube::config::Kubeconfig;
use muster_runtime::lease::LeaseSettings;
use muster_runtime::supervision::StreamHealth;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::agents::Agents;
use super::checks::reach_hub;
use super::context::Context;
use super::events::Links;
use super::hub::Hub;
use super::lease::{self, Lease};
use super::telemetry_server::TelemetryServer;
use super::{Roles, StartError};
use crate::telemetry::Telemetry;
use muster_settings::{Cluster, ClusterAccess, Driver, Settings};

/// Stop timeout for each group of actors. Kubernetes gives a pod 30 seconds, so three groups at 8
/// seconds leave a margin.
const STOP_TIMEOUT: Duration = Duration::from_secs(8);
/// How long actors have to exit after acknowledging a stop. If any remain, the lease is not
/// released. Actors that did not acknowledge have already had their timeout.
const ACTOR_EXIT_TIMEOUT: Duration = Duration::from_secs(1);

/// A fatal error in a running process.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The agents failed to start after the lease was acquired.
    #[error(transparent)]
    Start(#[from] StartError),
    /// An agent has chosen another hub, which it joins at the next start.
    #[error("switched to another hub; start the agent again")]
    HubSwitched,
    /// The agents did not get ready, and the pod that handed them the lease still stands by.
    #[error("the agent did not get ready during its probation: {}", .0.join("; "))]
    Probation(Vec<String>),
    /// These actors did not stop for a handover of the lease.
    #[error("actors did not stop in time: {}", .0.join(", "))]
    Stuck(Vec<String>),
    /// The lease was lost, so another process may take over soon.
    #[error("{reason}")]
    Lost {
        /// A message that names the lease and the cause.
        reason: String,
        /// The time left to stop before another process may take over.
        grace: Duration,
    },
}

/// The component that starts once the lease is acquired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Waiting {
    Agents,
    Controllers,
    /// The controllers of a hub on a shared store, which start again and again.
    SharedControllers,
}

/// A running process.
#[derive(Debug)]
pub struct Daemon {
    context: Context,
    telemetry: Option<TelemetryServer>,
    links: Option<Box<Links>>,
    hub: Option<Hub>,
    agents: Agents,
    lease: Option<Lease>,
    waiting: Option<Waiting>,
    /// The lease of a hub on a shared store.
    election: Option<LeaseSettings>,
    /// Keeps such a hub from being ready before it has looked for the others, and an agent on standby
    /// before it has reached its hub.
    joining: Option<StreamHealth>,
}

impl Daemon {
    /// Starts the components for `roles`. Call this inside an actix system whose Tokio runtime has
    /// worker threads.
    ///
    /// # Errors
    ///
    /// Returns the first startup failure, after stopping the components that had started.
    pub async fn start(
        settings: &Settings,
        roles: Roles,
        telemetry: Option<Telemetry>,
    ) -> Result<Self, StartError> {
        muster_kubeclient::keep_plugins_out_of_log();
        let mut daemon = Self {
            context: Context::new(),
            telemetry: None,
            links: None,
            hub: None,
            agents: Agents::default(),
            lease: None,
            waiting: None,
            election: None,
            joining: None,
        };
        // Probes are served first and must not report ready until everything has started.
        let start = daemon.context.health.stream("start");
        match daemon.start_components(settings, roles, telemetry).await {
            Ok(()) => {
                drop(start);
                Ok(daemon)
            }
            Err(error) => {
                daemon.stop().await;
                Err(error)
            }
        }
    }

    async fn start_components(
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
        let uses_grpc = settings.transport.driver == Driver::Grpc;
        if roles == Roles::Agents && uses_grpc && !settings.grpc.has_client() {
            return Err(StartError::GrpcWithoutServer);
        }
        if roles.hub() && settings.hub.is_in_memory() && !is_simulation(settings, roles) {
            return Err(StartError::NoStore);
        }
        if let Some(telemetry) = telemetry {
            let server = TelemetryServer::start(settings, roles, telemetry, &self.context).await?;
            self.telemetry = Some(server);
        }
        if Links::needed(settings) {
            self.links = Some(Box::new(Links::start(settings).await?));
        }
        if roles.hub() {
            self.hub = Some(Hub::start(settings, self.links.as_deref(), &self.context).await?);
        }
        let lease_client = self.hub.as_ref().map(Hub::lease_client);
        let lease = lease::configure(roles, settings, lease_client);
        let mut lease = lease.map_err(StartError::Lease)?;
        if let (Some(hub), Some((client, lease))) = (&self.hub, &mut lease) {
            hub.follow_lease(settings, client, lease, &self.context);
        }
        match (&mut self.hub, &lease) {
            (Some(_), _) if settings.has_shared_store() => {
                self.waiting = Some(Waiting::SharedControllers);
                self.election = lease.take().map(|(_, settings)| settings);
                self.joining = Some(self.context.health.stream("hub/election"));
            }
            (Some(hub), None) => hub.start_controllers(),
            (Some(_), Some(_)) => self.waiting = Some(Waiting::Controllers),
            (None, Some(_)) => {
                self.waiting = Some(Waiting::Agents);
                self.joining = Some(self.context.health.stream("agent/standby"));
            }
            (None, None) => {}
        }
        let agents_wait = self.waiting == Some(Waiting::Agents);
        if roles.agents() && !agents_wait && !settings.clusters.is_empty() {
            self.start_agents(settings).await?;
        }
        // Last, so that a process that cannot start never holds the lease.
        if let Some((client, lease)) = lease {
            self.lease = Some(Lease::start(client, lease, &self.context));
        }
        Ok(())
    }

    async fn start_agents(&mut self, settings: &Settings) -> Result<(), StartError> {
        let (hub, links) = (self.hub_client(), self.links.as_deref());
        self.agents
            .start(settings, hub.as_ref(), links, &self.context)
            .await
    }

    /// Starts the component that waits for the lease and forwards changed settings to the agents.
    /// Returns why the process must exit. It may never return.
    pub async fn run(&mut self, settings: watch::Receiver<Settings>) -> RunError {
        let waiting = self.waiting.take();
        let mut switched = self.context.hub_switched.subscribe();
        let switched = switched.wait_for(|switched| *switched);
        if let (Some(Waiting::Agents), Some(lease)) = (waiting, &self.lease) {
            let turns = AgentTurns {
                agents: &mut self.agents,
                lease,
                links: self.links.as_deref(),
                context: &self.context,
            };
            return tokio::select! {
                lost = lost(Some(lease)) => lost,
                _ = switched => RunError::HubSwitched,
                error = Box::pin(turns.run(settings, self.joining.take())) => error,
            };
        }
        let (agents, lease, hub) = (&self.agents, &mut self.lease, self.hub.as_mut());
        let (links, context) = (self.links.as_deref(), &self.context);
        let (election, joining) = (self.election.as_ref(), self.joining.take());
        // Agents keep receiving settings changes while the hub waits for the lease.
        let leadership = async {
            match (waiting, hub) {
                (Some(Waiting::SharedControllers), Some(hub)) => {
                    hub.join_peers(links, context).await;
                    drop(joining);
                    return Box::pin(lead_in_turns(hub, lease, election, links, context)).await;
                }
                (Some(Waiting::Controllers), Some(hub)) if acquired(lease.as_ref()).await => {
                    hub.start_controllers();
                }
                _ => {}
            }
            lost(lease.as_ref()).await
        };
        tokio::select! {
            lost = leadership => lost,
            _ = switched => RunError::HubSwitched,
            never = agents.follow(settings) => match never {},
        }
    }

    /// Returns a client for the hub's API, if this process runs a hub.
    pub fn hub_client(&self) -> Option<Client> {
        self.hub.as_ref().map(Hub::client)
    }

    /// Returns a kubeconfig for the embedded hub API.
    pub fn hub_kubeconfig(&self) -> Option<Kubeconfig> {
        self.hub.as_ref().and_then(Hub::kubeconfig)
    }

    /// Returns the address of the embedded broker, if there is one.
    pub fn broker_address(&self) -> Option<SocketAddr> {
        self.links.as_deref().and_then(Links::broker_address)
    }

    /// Returns the address that serves metrics and probes.
    pub fn telemetry_address(&self) -> Option<SocketAddr> {
        self.telemetry.as_ref().map(TelemetryServer::address)
    }

    /// Returns the reasons why this process is not ready.
    pub fn not_ready(&self) -> Vec<String> {
        self.context.not_ready()
    }

    /// Stops everything in order. Returns the actors that failed to stop, which indicate a bug.
    pub async fn stop(self) -> Vec<String> {
        self.stop_within(STOP_TIMEOUT).await
    }

    /// Stops like [`Self::stop`], with a custom timeout for each group of actors.
    pub(crate) async fn stop_within(mut self, limit: Duration) -> Vec<String> {
        let registry = &self.context.registry;
        self.agents.stop_actors(limit).await;
        if let Some(hub) = &self.hub {
            hub.stop_controllers(limit).await;
        }
        // Keep the lease if any actor is still running. It expires after the process exits.
        if let Some(lease) = &self.lease
            && registry.ended_but(1, ACTOR_EXIT_TIMEOUT).await.is_ok()
        {
            // The successor connects at once, and this session must not end after its start.
            self.agents.close_works().await;
            lease.release(STOP_TIMEOUT).await;
        }
        let stuck = registry.ended(limit).await.err().unwrap_or_default();
        if !stuck.is_empty() {
            warn!(actors = ?stuck, "actors did not stop in time");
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
            telemetry.drain(STOP_TIMEOUT).await;
        }
        stuck
    }
}

/// Returns whether a process has clusters, and simulates all of them.
fn is_simulation(settings: &Settings, roles: Roles) -> bool {
    let is_simulated = |it: &Cluster| it.access == ClusterAccess::Simulated;
    roles.agents() && !settings.clusters.is_empty() && settings.clusters.iter().all(is_simulated)
}

/// Runs the agents of an agent-only process whenever it has the lease.
struct AgentTurns<'a> {
    agents: &'a mut Agents,
    lease: &'a Lease,
    links: Option<&'a Links>,
    context: &'a Context,
}

impl AgentTurns<'_> {
    /// Returns why the process must exit, unless it is the loss of the lease.
    async fn run(
        mut self,
        settings: watch::Receiver<Settings>,
        mut standby: Option<StreamHealth>,
    ) -> RunError {
        let (lease, context) = (self.lease, self.context);
        loop {
            let volunteer = async {
                if let Some(health) = standby.take() {
                    let settings = settings.borrow().clone();
                    Box::pin(reach_hub(&settings, health)).await;
                    lease.volunteer().await;
                }
                std::future::pending().await
            };
            let is_acquired = tokio::select! {
                biased;
                never = volunteer => never,
                is_acquired = lease.acquired() => is_acquired,
            };
            if !is_acquired {
                return lost(Some(lease)).await;
            }
            let led = tokio::select! {
                led = Box::pin(self.lead(settings.clone())) => led,
                reasons = lease.probation_failed(context) => Err(RunError::Probation(reasons)),
            };
            if let Err(error) = led {
                return error;
            }
            lease.hand_over().await;
        }
    }

    /// Runs the agents until a successor asks for the lease, and stops them.
    async fn lead(&mut self, mut settings: watch::Receiver<Settings>) -> Result<(), RunError> {
        let starting = self.context.health.stream("start");
        // The settings may have changed during the wait.
        let current = settings.borrow_and_update().clone();
        self.agents
            .start(&current, None, self.links, self.context)
            .await?;
        drop(starting);
        tokio::select! {
            () = self.lease.asked() => {}
            never = self.agents.follow(settings) => match never {},
        }
        self.agents.stop_actors(STOP_TIMEOUT).await;
        let ended = self.context.registry.ended_but(1, STOP_TIMEOUT).await;
        ended.map_err(RunError::Stuck)?;
        self.agents.close_works().await;
        self.agents.stop_spokes().await;
        *self.agents = Agents::default();
        Ok(())
    }
}

/// Runs the controllers of a hub on a shared store whenever it has the lease, or always without an
/// `election`. They also start over after a reload, because they ignore objects that went back.
async fn lead_in_turns(
    hub: &mut Hub,
    lease: &mut Option<Lease>,
    election: Option<&LeaseSettings>,
    links: Option<&Links>,
    context: &Context,
) -> RunError {
    loop {
        if lease.is_none() {
            *lease = election.map(|it| Lease::start(hub.lease_client(), it.clone(), context));
        }
        if lease.is_none() || acquired(lease.as_ref()).await {
            hub.start_controllers();
        }
        let loss = tokio::select! {
            loss = lost(lease.as_ref()) => Some(loss),
            () = hub.reloaded() => None,
        };
        let grace = lease.as_ref().map_or(STOP_TIMEOUT, Lease::grace);
        let reason = loss
            .as_ref()
            .map_or_else(|| "the store was reloaded".to_owned(), ToString::to_string);
        warn!(reason, "stopping the controllers, to start them again");
        if timeout(grace, hub.stop_controllers(Duration::MAX))
            .await
            .is_err()
        {
            let grace = Duration::ZERO;
            return RunError::Lost { reason, grace };
        }
        if let Some(lease) = lease.take_if(|_| loss.is_some()) {
            lease.release(STOP_TIMEOUT).await;
        }
        // New actors report their health under the names of the old ones.
        sleep(ACTOR_EXIT_TIMEOUT).await;
        if let Err(error) = hub.plan_controllers(links, context) {
            return error.into();
        }
    }
}

/// Waits until the lease is acquired. Returns `false` if it never will be.
async fn acquired(lease: Option<&Lease>) -> bool {
    match lease {
        Some(lease) => lease.acquired().await,
        None => false,
    }
}

/// Waits until the lease is lost. Never returns without a lease.
async fn lost(lease: Option<&Lease>) -> RunError {
    let Some(lease) = lease else {
        return std::future::pending().await;
    };
    RunError::Lost {
        reason: lease.lost().await,
        grace: lease.grace(),
    }
}
