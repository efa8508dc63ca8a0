//! The clients, caches and settings that the actors of one agent share.

use std::sync::Arc;

use jiff::Timestamp;
use muster_api::ClusterName;
use tokio::sync::{Semaphore, watch};

use crate::cache::access::Access;
use crate::cache::claims::Claims;
use crate::cache::records::Records;
use crate::client::applied_work::Identity;
use crate::client::hub_works::Hub;
use crate::client::spoke::Spoke;
use crate::{AgentDeps, AgentSettings};

/// The shared environment of a cluster's works.
#[derive(Debug)]
pub(crate) struct Env {
    pub(crate) cluster: ClusterName,
    pub(crate) hub: Hub,
    pub(crate) spoke: Spoke,
    pub(crate) identity: Identity,
    pub(crate) records: Records,
    pub(crate) access: Access,
    /// Objects that works want but do not own yet.
    pub(crate) claims: Claims,
    current: watch::Sender<Current>,
    liveness: watch::Sender<HubLiveness>,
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

/// The reloadable settings.
#[derive(Debug, Clone)]
struct Current {
    settings: Arc<AgentSettings>,
    /// One permit per concurrent reconcile.
    workers: Arc<Semaphore>,
}

impl Current {
    fn new(settings: AgentSettings) -> Self {
        Self {
            workers: Arc::new(Semaphore::new(settings.workers.max(1))),
            settings: Arc::new(settings),
        }
    }
}

impl Env {
    pub(crate) fn new(deps: &AgentDeps) -> Self {
        let hub_hash = muster_core::applied_work::hub_hash(&deps.hub_id);
        Self {
            cluster: deps.cluster.clone(),
            hub: Hub::new(deps.hub.clone(), &deps.cluster),
            spoke: Spoke::new(&deps.cluster, deps.spoke.clone(), deps.health.clone()),
            identity: Identity {
                agent_id: deps.agent_id.clone().unwrap_or_else(|| hub_hash.clone()),
                hub_hash,
            },
            records: Records::default(),
            access: Access::default(),
            claims: Claims::default(),
            current: watch::Sender::new(Current::new(deps.settings.clone())),
            liveness: watch::Sender::new(match deps.hub_link {
                None => HubLiveness::Always,
                Some(_) => HubLiveness::Unknown,
            }),
        }
    }

    pub(crate) fn liveness(&self) -> HubLiveness {
        *self.liveness.borrow()
    }

    pub(crate) fn set_liveness(&self, liveness: HubLiveness) {
        self.liveness.send_replace(liveness);
    }

    pub(crate) fn settings(&self) -> Arc<AgentSettings> {
        Arc::clone(&self.current.borrow().settings)
    }

    pub(crate) fn workers(&self) -> Arc<Semaphore> {
        Arc::clone(&self.current.borrow().workers)
    }

    /// Replaces the settings. Running passes keep the old ones.
    pub(crate) fn change_settings(&self, settings: AgentSettings) {
        self.current.send_replace(Current::new(settings));
    }
}
