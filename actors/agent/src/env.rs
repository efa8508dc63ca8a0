//! The clients, caches and settings that the actors of one agent share.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use muster_api::ClusterName;
use muster_workclient::events::Lag;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::cache::access::Access;
use crate::cache::claims::Claims;
use crate::cache::freezes::Freezes;
use crate::cache::preload::Preload;
use crate::cache::records::Records;
use crate::client::applied_work::Identity;
use crate::client::hub_works::Hub;
use crate::client::spoke::Spoke;
use crate::events::Events;
use crate::gate::writer::Writer;
use crate::workers::Workers;
use crate::{AgentDeps, AgentSettings};

/// The shared environment of a cluster's works.
#[derive(Debug)]
pub(crate) struct Env {
    pub(crate) cluster: ClusterName,
    pub(crate) hub: Hub,
    /// Over a bus, `hub` is a copy that can be behind.
    pub(crate) lag: Option<Lag>,
    pub(crate) spoke: Spoke,
    pub(crate) writer: Writer,
    pub(crate) identity: Identity,
    pub(crate) records: Records,
    pub(crate) preload: Preload,
    pub(crate) access: Access,
    /// Objects that works want but do not own yet.
    pub(crate) claims: Arc<Claims>,
    pub(crate) freezes: Freezes,
    pub(crate) events: Events,
    current: watch::Sender<Current>,
}

/// Whether our view of the hub is up to date.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HubLiveness {
    /// Works come from the hub's API, whose lists are always complete.
    Always,
    /// Works come over a bus, and no source has sent anything yet.
    Unknown,
    /// Works come over a bus, and a source has been active since this time.
    Since(Timestamp),
}

/// Both clocks at one moment.
#[derive(Debug, Clone, Copy)]
struct Clocks(Timestamp, Instant);

impl Clocks {
    fn now() -> Self {
        Self(Timestamp::now(), Instant::now())
    }

    /// Moves a time that was read at `self` by as much as the wall clock has jumped until `later`.
    fn adjust(self, time: Timestamp, later: Self) -> Timestamp {
        let elapsed = SignedDuration::try_from(later.1 - self.1).unwrap_or_default();
        let jump = later.0.duration_since(self.0) - elapsed;
        time.checked_add(jump).unwrap_or(time)
    }
}

/// The parts that change while the agent runs.
#[derive(Debug, Clone)]
struct Current {
    settings: Arc<AgentSettings>,
    workers: Arc<Workers>,
    liveness: (HubLiveness, Clocks),
}

impl Current {
    fn new(settings: AgentSettings, liveness: (HubLiveness, Clocks)) -> Self {
        Self {
            workers: Arc::new(Workers::new(settings.workers)),
            settings: Arc::new(settings),
            liveness,
        }
    }
}

impl Env {
    pub(crate) fn new(deps: &AgentDeps) -> Self {
        let hub_hash = muster_contract::applied_work::hub_hash(&deps.hub_id);
        let liveness = match deps.hub_link {
            None => HubLiveness::Always,
            Some(_) => HubLiveness::Unknown,
        };
        let spoke = Spoke::new(&deps.cluster, deps.spoke.clone(), deps.health.clone());
        let claims = Arc::<Claims>::default();
        Self {
            cluster: deps.cluster.clone(),
            hub: Hub::new(deps.hub.clone(), &deps.cluster, Arc::clone(&claims)),
            lag: deps.hub_link.as_ref().map(|it| it.lag.clone()),
            writer: Writer::new(deps.spoke.clone(), spoke.clone()),
            spoke,
            identity: Identity {
                agent_id: deps.agent_id.clone().unwrap_or_else(|| hub_hash.clone()),
                hub_hash,
            },
            records: Records::default(),
            preload: Preload::new(),
            access: Access::default(),
            claims,
            freezes: Freezes::default(),
            events: Events::new(deps.io.clone(), deps.spoke.clone()),
            current: watch::Sender::new(Current::new(
                deps.settings.clone(),
                (liveness, Clocks::now()),
            )),
        }
    }

    /// A jump of the wall clock does not change how long a source has been active. It could
    /// otherwise evict the works that the source is about to send.
    pub(crate) fn liveness(&self) -> HubLiveness {
        match self.current.borrow().liveness {
            (HubLiveness::Since(since), then) => {
                HubLiveness::Since(then.adjust(since, Clocks::now()))
            }
            (other, _) => other,
        }
    }

    pub(crate) fn set_liveness(&self, liveness: HubLiveness) {
        self.current
            .send_modify(|it| it.liveness = (liveness, Clocks::now()));
    }

    pub(crate) fn settings(&self) -> Arc<AgentSettings> {
        Arc::clone(&self.current.borrow().settings)
    }

    pub(crate) fn workers(&self) -> Arc<Workers> {
        Arc::clone(&self.current.borrow().workers)
    }

    /// Replaces the settings. Running passes keep the old ones.
    pub(crate) fn change_settings(&self, settings: AgentSettings) {
        self.current
            .send_modify(|it| *it = Current::new(settings, it.liveness));
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_time_moves_with_a_jump_of_the_wall_clock() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let then = Clocks(at(5_000), Instant::now());
        let later = |second| Clocks(at(second), then.1 + Duration::from_secs(10));
        assert_eq!(then.adjust(at(4_990), later(5_010)), at(4_990));
        assert_eq!(then.adjust(at(4_990), later(8_010)), at(7_990));
        assert_eq!(then.adjust(at(4_990), later(2_010)), at(1_990));
    }
}
