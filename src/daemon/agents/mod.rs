//! The agent side of a process: one agent per configured cluster.

mod agent_settings;
#[cfg_attr(not(feature = "git"), path = "no_git_sink.rs")]
pub(super) mod git_sink;
mod hub_identity;
mod membership;
mod pace;
mod rule_settings;
#[cfg_attr(not(feature = "demo"), path = "no_simulator.rs")]
mod simulated_cluster;
mod spoke_api;
mod throttle;
pub(super) mod work_drivers;

use std::convert::Infallible;
use std::time::Duration;

use actix::Addr;
use futures::future::join_all;
use kube::Client;
use muster_agent::{AgentDeps, ChangeSettings, ClusterAgent, WorkReceiver};
use muster_membership::Member;
use muster_runtime::supervision::stop;
use muster_workclient::{LOOPBACK_HUB_ID, WorkClient};
use tokio::sync::watch;

pub use membership::enrollment;
#[cfg(feature = "demo")]
pub use simulated_cluster::SimulatedCluster;
pub use spoke_api::ClusterError;
pub(crate) use spoke_api::spoke_config;

use self::agent_settings::agent_settings;
use self::hub_identity::hub_identity;
use self::rule_settings::rules_deps;
use self::spoke_api::Cluster;
use self::work_drivers::{RemoteHub, events_driver, hub_works, with_limits};
use super::context::Context;
use super::events::Links;
use super::{StartError, keys};
use muster_settings::{ClusterAccess, Settings};

/// The running agents, with their work clients and spokes.
#[derive(Debug, Default)]
pub(super) struct Agents {
    actors: Vec<Addr<ClusterAgent>>,
    receivers: Vec<Addr<WorkReceiver>>,
    members: Vec<Addr<Member>>,
    works: Vec<WorkClient>,
    spokes: Vec<Cluster>,
}

impl Agents {
    /// Starts an agent for each cluster. After an error, the caller must still stop the agents
    /// that did start.
    pub(super) async fn start(
        &mut self,
        settings: &Settings,
        local_hub: Option<&Client>,
        links: Option<&Links>,
        context: &Context,
    ) -> Result<(), StartError> {
        let rules = rules_deps(settings, links)?;
        let links = links.filter(|_| settings.agents_use_events());
        let keys = links
            .map(|_| keys::follow(settings, context))
            .transpose()?
            .unwrap_or_default();
        // Without a bus or credentials of their own, all agents share one work client.
        let mut shared: Option<(WorkClient, Client)> = None;
        let mut remote = RemoteHub::default();
        for cluster in &settings.clusters {
            let spoke = Cluster::start(cluster, settings, &context.shutdown)
                .await
                .map_err(|source| StartError::Cluster {
                    name: cluster.name.clone(),
                    source,
                })?;
            let membership = membership::prepare(
                settings,
                cluster,
                spoke.client(),
                local_hub,
                &mut remote,
                context,
            );
            let membership = Box::pin(membership).await?;
            self.members.extend(membership.member.map(Member::start));
            let (works, hub) = if let Some(links) = links {
                let driver = events_driver(links, &cluster.name, membership.grpc)?;
                let (works, session) = WorkClient::builder(driver)
                    .encryption(keys.clone())
                    .build_parts()
                    .await?;
                if let Some(session) = session {
                    let receiver =
                        WorkReceiver::start(session, context.io.clone(), &context.registry);
                    self.receivers.push(receiver);
                }
                let hub = works.client();
                (works, hub)
            } else if let Some(works) = membership.works {
                with_limits(works, settings)
            } else if let Some(shared) = &shared {
                shared.clone()
            } else {
                shared
                    .insert(hub_works(settings, local_hub, &mut remote).await?)
                    .clone()
            };
            // No other hub reaches a simulated cluster.
            let is_real = cluster.access != ClusterAccess::Simulated;
            let hub_id = match local_hub.filter(|_| is_real && works.hub_id() == LOOPBACK_HUB_ID) {
                Some(hub) => Box::pin(hub_identity(hub, &settings.clusters))
                    .await
                    .map_err(|error| StartError::HubIdentity(Box::new(error)))?,
                None => works.hub_id().to_owned(),
            };
            let agent = muster_agent::start(AgentDeps {
                cluster: cluster.name.as_str().into(),
                hub,
                hub_link: works.link(),
                hub_id,
                agent_id: settings.agent.agent_id.clone(),
                spoke: spoke.client(),
                unthrottled: Some((works.client(), spoke.unthrottled_client())),
                rules: rules.clone(),
                settings: agent_settings(settings),
                io: context.io.clone(),
                registry: context.registry.clone(),
                health: context.health.clone(),
            });
            let store = format!("agent/{}", cluster.name);
            context.report_storage(store, works.storage_failure());
            self.works.push(works);
            self.spokes.push(spoke);
            self.actors.push(agent);
        }
        Ok(())
    }

    /// Forwards every change of the settings to all agents.
    pub(super) async fn follow(&self, mut settings: watch::Receiver<Settings>) -> Infallible {
        let mut changed = settings.changed().await;
        while changed.is_ok() {
            let new = agent_settings(&settings.borrow_and_update());
            // Wait for room in the mailbox: no later message would make up for a dropped one.
            let agents = self.actors.iter();
            let sent = join_all(agents.map(|agent| agent.send(ChangeSettings(new.clone()))));
            // Newer settings replace these instead of waiting for a slow agent.
            changed = tokio::select! {
                _ = sent => settings.changed().await,
                newer = settings.changed() => newer,
            };
        }
        std::future::pending().await // the sender is gone
    }

    /// Stops all agents and then their receivers and members, waiting at most `limit` for each step.
    pub(super) async fn stop_actors(&self, limit: Duration) {
        join_all(self.actors.iter().map(|agent| stop(agent, limit))).await;
        let receivers = join_all(self.receivers.iter().map(|receiver| stop(receiver, limit)));
        let members = join_all(self.members.iter().map(|member| stop(member, limit)));
        tokio::join!(receivers, members);
    }

    /// Closes the connections to the hub and the local work stores.
    pub(super) async fn close_works(&mut self) {
        for works in self.works.drain(..) {
            works.close().await;
        }
    }

    /// Stops the simulated spokes.
    pub(super) async fn stop_spokes(&mut self) {
        for spoke in self.spokes.drain(..) {
            spoke.stop().await;
        }
    }
}
