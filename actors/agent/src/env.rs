//! The clients, caches and settings that the actors of one agent share.

use std::sync::Arc;

use jiff::Timestamp;
use tokio::sync::{Semaphore, watch};

use crate::cache::access::Access;
use crate::cache::claims::Claims;
use crate::cache::records::Records;
use crate::client::applied_work::Identity;
use crate::client::hub_works::Hub;
use crate::client::spoke::Spoke;
use crate::{AgentDeps, AgentSettings};

/// What the works of a cluster share.
#[derive(Debug)]
pub(crate) struct Env {
    pub(crate) cluster: String,
    pub(crate) hub: Hub,
    pub(crate) spoke: Spoke,
    pub(crate) identity: Identity,
    pub(crate) records: Records,
    pub(crate) access: Access,
    /// Objects that works have and do not own yet.
    pub(crate) claims: Claims,
    current: watch::Sender<Current>,
    heard: watch::Sender<Heard>,
}

/// Whether what the hub has is heard of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Heard {
    /// Its API tells all of it whenever it tells anything.
    Always,
    /// Works come over a bus, and no source is heard there.
    Not,
    /// Works come over a bus, and a source has been heard since then.
    Since(Timestamp),
}

/// What can change while the agent runs.
#[derive(Debug, Clone)]
struct Current {
    settings: Arc<AgentSettings>,
    /// As many permits as there may be reconciles at a time.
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
            heard: watch::Sender::new(match deps.hub_link {
                None => Heard::Always,
                Some(_) => Heard::Not,
            }),
        }
    }

    pub(crate) fn heard(&self) -> Heard {
        *self.heard.borrow()
    }

    pub(crate) fn set_heard(&self, heard: Heard) {
        self.heard.send_replace(heard);
    }

    pub(crate) fn settings(&self) -> Arc<AgentSettings> {
        Arc::clone(&self.current.borrow().settings)
    }

    pub(crate) fn workers(&self) -> Arc<Semaphore> {
        Arc::clone(&self.current.borrow().workers)
    }

    /// Passes under way finish under the old settings.
    pub(crate) fn change_settings(&self, settings: AgentSettings) {
        self.current.send_replace(Current::new(settings));
    }
}
