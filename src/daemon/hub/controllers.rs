//! The hub's actors: PlacementResolver, ReplicaSets, FinishedWorks, Departures, Queries, Registrar and, with
//! the MQTT or gRPC driver, WorkSource.

use std::fmt;
use std::time::Duration;

use actix::Addr;
use kube::Client;
use muster_hub::{
    Departures, FinishedWorks, HubDeps, HubSettings, KeptRequests, PlacementResolver, Queries,
    ReplicaSets, Room, Teams, WorkSource,
};
use muster_membership::{Registrar, RegistrarDeps, Renewals};
use muster_runtime::events::{Recorder, Reporter};
use muster_runtime::supervision::stop;

use super::source_link::Source;
use crate::daemon::context::Context;
use muster_settings::{HubApi, Settings};

/// Everything needed to start the controllers.
pub(super) struct Plan {
    /// Dependencies shared by all controllers.
    deps: HubDeps,
    /// Whether this hub resolves placements.
    resolves_placements: bool,
    serves_queries: bool,
    /// Present if this hub registers clusters.
    registrar: Option<RegistrarDeps>,
    /// The CloudEvents source, and the bus that it joins once the works are listed.
    source: Option<Source>,
}

/// Omits the bus.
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
    /// [`ActiveSettings`](muster_settings::ActiveSettings) relies on.
    pub(super) fn new(
        client: Client,
        settings: &Settings,
        source: Option<Source>,
        notifications: Option<tokio::sync::mpsc::Sender<muster_hub::Notification>>,
        renewals: Option<Renewals>,
        room: Option<Room>,
        context: &Context,
    ) -> Self {
        let registration = &settings.registration;
        Self {
            registrar: registration
                .runs_controller(&settings.hub)
                .then(|| RegistrarDeps {
                    client: client.clone(),
                    io: context.io.clone(),
                    registry: context.registry.clone(),
                    health: context.health.clone(),
                    auto_accept_users: registration.auto_accept_users.clone().into(),
                    renewals,
                }),
            deps: HubDeps {
                events: Some(Recorder::start(
                    &context.io,
                    client.clone(),
                    Reporter {
                        component: "muster-hub",
                        // The embedded API server does not expire events.
                        prunes: settings.hub.api == HubApi::Embedded,
                    },
                )),
                client,
                notifications,
                room,
                health_rules: settings.kind_rules(),
                agents: source.as_ref().map(|(events, _)| events.agents()),
                io: context.io.clone(),
                registry: context.registry.clone(),
                health: context.health.clone(),
                settings: HubSettings {
                    coalesce: match settings.hub.api {
                        HubApi::Embedded => settings.feedback.coalesce,
                        HubApi::Kubeconfig => {
                            settings.feedback.coalesce.max(Duration::from_millis(100))
                        }
                    },
                    away_after: settings.mqtt.away_after,
                    abandon_after: settings.hub.abandon_after,
                    cluster_sets: settings.hub.api == HubApi::Embedded,
                    signs_changes: settings.hub.api == HubApi::Embedded,
                    defaults: settings.hub.set_defaults(),
                    min_success_time: settings.hub.min_success_time,
                    protects_data: settings.hub.protect_data,
                    removal: settings.hub.removal_rules(),
                    teams: Teams {
                        executors: true,
                        bindings: settings.hub.resolves_placements(),
                        is_strict: settings.hub.require_bindings,
                        confines_teams: settings.hub.set_defaults().choices.confines_teams,
                    },
                    ..HubSettings::default()
                },
            },
            resolves_placements: settings.hub.resolves_placements(),
            serves_queries: settings.hub.serves_queries(),
            source,
        }
    }

    /// Starts the controllers on the current arbiter. Each lists its inputs before it writes.
    pub(super) fn start(self) -> Controllers {
        let Self {
            deps,
            resolves_placements,
            serves_queries,
            registrar,
            source,
        } = self;
        let resolver = resolves_placements.then(|| PlacementResolver::start(deps.clone()));
        let sets = ReplicaSets::start(deps.clone());
        let finished = FinishedWorks::start(deps.clone());
        let work_watchers = vec![sets.clone().recipient(), finished.clone().recipient()];
        Controllers {
            registrar: registrar.map(Registrar::start),
            queries: serves_queries.then(|| Queries::start(deps.clone())),
            kept: KeptRequests::start(deps.clone()),
            resolver,
            sets,
            finished,
            departures: Departures::start(deps.clone(), work_watchers),
            source: source.map(|(events, bus)| WorkSource::start(deps, events, bus)),
        }
    }
}

/// The running controllers.
#[derive(Debug)]
pub(super) struct Controllers {
    registrar: Option<Addr<Registrar>>,
    queries: Option<Addr<Queries>>,
    kept: Addr<KeptRequests>,
    resolver: Option<Addr<PlacementResolver>>,
    sets: Addr<ReplicaSets>,
    finished: Addr<FinishedWorks>,
    departures: Addr<Departures>,
    source: Option<Addr<WorkSource>>,
}

impl Controllers {
    /// Stops the controllers in sequence, giving each `limit`.
    pub(super) async fn stop(&self, limit: Duration) {
        if let Some(queries) = &self.queries {
            stop(queries, limit).await;
        }
        stop(&self.kept, limit).await;
        if let Some(source) = &self.source {
            stop(source, limit).await;
        }
        if let Some(registrar) = &self.registrar {
            stop(registrar, limit).await;
        }
        stop(&self.departures, limit).await;
        stop(&self.finished, limit).await;
        stop(&self.sets, limit).await;
        if let Some(resolver) = &self.resolver {
            stop(resolver, limit).await;
        }
    }
}
