//! The hub and the agents: the actors of the real program, wired as in `src/daemon`.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use muster_agent::{AgentDeps, AgentSettings, WorkReceiver};
use muster_cloudevents::topics::{Dialect, Topics};
use muster_hub::{
    Departures, FinishedWorks, HubDeps, HubSettings, PlacementResolver, ReplicaSets, WorkSource,
};
use muster_rules::{RuleSettings, RulesDeps, SinkFactory};
use muster_runtime::events::{Recorder, Reporter};
use muster_runtime::supervision::{Health, Io, Registry};
use muster_watchrules::rule_events::QueueCapacity;
use muster_watchrules::watch_plan::WatchLimits;
use muster_watchrules::watch_rules::Exclusions;
use muster_workclient::events::{AgentEvents, SourceEvents, SourceSession};
use muster_workclient::{Driver, WorkClient};

use crate::api_link::{self, Usage};
use crate::broker::Broker;
use crate::disk::Disk;
use crate::host::Host;
use crate::link::Link;
use crate::objects::cluster_name;
use crate::plan::{Role, Settings, Transport};
use crate::servers::Servers;
use crate::sink::MirrorSink;

const SOURCE: &str = "hub";
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(20);
pub(crate) const EVICTION_GRACE: Duration = Duration::from_secs(120);

/// A hub or an agent, and what outlives its restarts.
pub(crate) struct Process {
    pub(crate) role: Role,
    pub(crate) local: Link,
    pub(crate) remote: Link,
    pub(crate) local_usage: Arc<Usage>,
    pub(crate) remote_usage: Arc<Usage>,
    pub(crate) sink: MirrorSink,
    /// Where an agent keeps the works that it gets as events.
    pub(crate) disk: Disk,
    pub(crate) running: Option<Running>,
    /// It does not run before this time.
    pub(crate) stopped_until: Duration,
    /// The count of local writes beyond which it is killed, and for how long.
    pub(crate) kill_after: Option<(u64, Duration)>,
    pub(crate) sink_fails_until: Duration,
    pub(crate) skew_millis: i64,
}

pub(crate) struct Running {
    /// Actors stop when their address is dropped.
    _actors: Box<dyn Any>,
    pub(crate) health: Health,
    pub(crate) host: Host,
}

impl Process {
    pub(crate) fn new(role: Role, local: Link, remote: Link) -> Self {
        Self {
            role,
            local,
            remote,
            local_usage: Arc::default(),
            remote_usage: Arc::default(),
            sink: MirrorSink::default(),
            disk: Disk::default(),
            running: None,
            stopped_until: Duration::ZERO,
            kill_after: None,
            sink_fails_until: Duration::ZERO,
            skew_millis: 0,
        }
    }

    pub(crate) fn kill(&mut self, until: Duration) {
        self.stopped_until = until;
        self.local.reset();
        self.remote.reset();
        self.disk.detach();
        self.running = None;
    }

    pub(crate) fn start(
        &mut self,
        settings: Settings,
        servers: &Servers,
        broker: &Broker,
        wall_clock: Duration,
    ) -> Result<()> {
        let (host, health) = (Host::new()?, Health::new());
        let actors = host.run(wall_clock, async {
            let client = api_link::client(
                &self.local,
                &servers.local_to(self.role).endpoint,
                &self.local_usage,
            );
            match self.role {
                Role::Hub => self.hub(settings, client, broker, &health),
                Role::Agent(cluster) => {
                    let driver = self.driver(cluster, settings, servers, broker);
                    self.agent(cluster, settings, client, driver, &health).await
                }
            }
        })?;
        self.running = Some(Running {
            _actors: actors,
            health,
            host,
        });
        Ok(())
    }

    fn hub(
        &self,
        settings: Settings,
        client: kube::Client,
        broker: &Broker,
        health: &Health,
    ) -> Result<Box<dyn Any>> {
        let source = events(settings.transport, Some(SOURCE));
        let source = source
            .map(|it| SourceSession::new(it, client.clone()))
            .transpose()?;
        let (io, reporter) = (
            Io::current(),
            Reporter {
                component: "muster-hub",
                prunes: true,
            },
        );
        let deps = HubDeps {
            events: Some(Recorder::start(&io, client.clone(), reporter)),
            client,
            io,
            registry: Registry::new(),
            health: health.clone(),
            notifications: None,
            room: None,
            health_rules: [].into(),
            agents: source.as_ref().map(SourceSession::agents),
            // The clocks jump by an hour, and a soak would end by them.
            settings: HubSettings {
                min_success_time: Duration::ZERO,
                ..HubSettings::default()
            },
        };
        let sets = ReplicaSets::start(deps.clone());
        let finished = FinishedWorks::start(deps.clone());
        let watchers = vec![sets.clone().recipient(), finished.clone().recipient()];
        Ok(Box::new((
            sets,
            finished,
            PlacementResolver::start(deps.clone()),
            Departures::start(deps.clone(), watchers),
            source.map(|it| WorkSource::start(deps, it, broker.bus(&self.remote))),
        )))
    }

    fn driver(
        &self,
        cluster: usize,
        settings: Settings,
        servers: &Servers,
        broker: &Broker,
    ) -> Driver {
        let Some(events) = events(settings.transport, None) else {
            return Driver::Loopback(api_link::client(
                &self.remote,
                &servers.local_to(Role::Hub).endpoint,
                &self.remote_usage,
            ));
        };
        let name = cluster_name(cluster);
        Driver::Events {
            agent: Box::new(AgentEvents {
                cluster: name.as_str().into(),
                agent: format!("{name}-work-agent"),
                dialect: events.dialect,
                form: events.form,
                storage: self.disk.storage(settings.has_disks),
                options: events.options,
            }),
            bus: broker.bus(&self.remote),
            hub_id: "broker".to_owned(),
        }
    }

    async fn agent(
        &self,
        cluster: usize,
        settings: Settings,
        spoke: kube::Client,
        driver: Driver,
        health: &Health,
    ) -> Result<Box<dyn Any>> {
        let (io, registry) = (Io::current(), Registry::new());
        let (works, session) = WorkClient::builder(driver).build_parts().await?;
        let receiver = session.map(|it| WorkReceiver::start(it, io.clone(), &registry));
        let agent = muster_agent::start(AgentDeps {
            unthrottled: None,
            cluster: cluster_name(cluster).as_str().into(),
            hub: works.client(),
            hub_link: works.link(),
            hub_id: works.hub_id().to_owned(),
            agent_id: None,
            spoke,
            rules: Some(rules(Arc::new(self.sink.clone()))),
            settings: AgentSettings {
                poll_interval: POLL_INTERVAL,
                eviction_grace: EVICTION_GRACE,
                watch: WatchLimits {
                    max_watches: settings.max_watches,
                    ..WatchLimits::default()
                },
                ..AgentSettings::default()
            },
            io,
            registry,
            health: health.clone(),
        });
        Ok(Box::new((agent, receiver, works)))
    }
}

/// Returns the settings of a transport that uses events. Agents listen to any `source`.
fn events(transport: Transport, source: Option<&str>) -> Option<SourceEvents> {
    let dialect = match transport {
        Transport::Kube => return None,
        Transport::SdkGoEvents => Dialect::SdkGo(Topics::standard(source)),
        Transport::EnhancementEvents => Dialect::Enhancement,
    };
    Some(SourceEvents::new(SOURCE.into(), dialect))
}

fn rules(sink: Arc<dyn SinkFactory>) -> RulesDeps {
    RulesDeps {
        settings: RuleSettings {
            debounce: Duration::from_secs(2),
            debounce_max: Duration::from_secs(3),
            heartbeat: Duration::from_secs(60),
            wholesale: true,
            // Small enough to overflow while the sink is down.
            room: QueueCapacity {
                events: 4,
                bytes: 1 << 20,
            },
            never_watch: Exclusions::default(),
            data_dir: None,
            discovery_limit: Duration::from_secs(15),
        },
        sinks: [("sink".to_owned(), sink)].into(),
    }
}
