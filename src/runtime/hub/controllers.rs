//! The hub's actors: PlacementResolver, ReplicaSets, FinishedWorks, Departures and, where works travel as
//! events, WorkSource.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use kube::Client;
use muster_hub::{
    Departures, FinishedWorks, HubDeps, HubSettings, PlacementResolver, ReplicaSets, WorkSource,
};
use muster_runtime::events::{Recorder, Reporter};
use muster_runtime::supervision::stop;
use muster_workclient::Bus;
use muster_workclient::events::SourceSession;

use super::source_link;
use crate::runtime::context::Context;
use crate::runtime::events::{LinkError, Links};
use crate::settings::{Driver, HubApi, Settings};

/// What they start with.
pub(super) struct Plan {
    /// What all of them work with.
    deps: HubDeps,
    /// Whether this hub decides placements.
    resolves_placements: bool,
    /// The works as a source of events, and the bus, which is joined when the works are known.
    source: Option<(SourceSession, Arc<dyn Bus>)>,
}

/// Without the bus, which has nothing to show.
impl fmt::Debug for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Plan")
            .field("deps", &self.deps)
            .field("resolves_placements", &self.resolves_placements)
            .finish_non_exhaustive()
    }
}

impl Plan {
    /// Captures the current settings. The controllers use them even if they start later, which
    /// [`Running`](crate::settings::Running) relies on.
    pub(super) fn new(
        client: Client,
        settings: &Settings,
        links: Option<&Links>,
        context: &Context,
    ) -> Result<Self, LinkError> {
        let source = match links {
            Some(links) if settings.transport.driver == Driver::Mqtt => {
                let (events, bus) = source_link::connect(links, client.clone())?;
                Some((events, bus as Arc<dyn Bus>))
            }
            _ => None,
        };
        Ok(Self {
            deps: HubDeps {
                events: Some(Recorder::start(
                    &context.io,
                    client.clone(),
                    Reporter {
                        component: "muster-hub",
                        // The embedded API server keeps what it gets.
                        prunes: settings.hub.api == HubApi::Embedded,
                    },
                )),
                client,
                agents: source.as_ref().map(|(events, _)| events.agents()),
                io: context.io.clone(),
                registry: context.registry.clone(),
                health: context.health.clone(),
                settings: HubSettings {
                    coalesce: settings.feedback.coalesce,
                    away_after: settings.mqtt.away_after,
                    abandon_after: settings.hub.abandon_after,
                    ..HubSettings::default()
                },
            },
            resolves_placements: settings.hub.resolves_placements(),
            source,
        })
    }

    /// Starts them on the current arbiter. Each lists what it needs before it writes.
    pub(super) fn start(self) -> Controllers {
        let Self {
            deps,
            resolves_placements,
            source,
        } = self;
        let resolver = resolves_placements.then(|| PlacementResolver::start(deps.clone()));
        let sets = ReplicaSets::start(deps.clone());
        let finished = FinishedWorks::start(deps.clone());
        let work_watchers = vec![sets.clone().recipient(), finished.clone().recipient()];
        Controllers {
            resolver,
            sets,
            finished,
            departures: Departures::start(deps.clone(), work_watchers),
            source: source.map(|(events, bus)| WorkSource::start(deps, events, bus)),
        }
    }
}

/// The running ones.
#[derive(Debug)]
pub(super) struct Controllers {
    resolver: Option<Addr<PlacementResolver>>,
    sets: Addr<ReplicaSets>,
    finished: Addr<FinishedWorks>,
    departures: Addr<Departures>,
    source: Option<Addr<WorkSource>>,
}

impl Controllers {
    /// Stops them one after the other; each gets `limit`.
    pub(super) async fn stop(&self, limit: Duration) {
        if let Some(source) = &self.source {
            stop(source, limit).await;
        }
        stop(&self.departures, limit).await;
        stop(&self.finished, limit).await;
        stop(&self.sets, limit).await;
        if let Some(resolver) = &self.resolver {
            stop(resolver, limit).await;
        }
    }
}
