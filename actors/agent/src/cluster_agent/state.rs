//! The state of a [`ClusterAgent`], and what its works and its records both need.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use actix::fut::wrap_future;
use actix::{ActorFutureExt, Addr, AsyncContext, Context, SpawnHandle};
use muster_api::WorkName;
use muster_rules::RuleActors;
use muster_runtime::supervision::{Outbox, StreamHealth};

use super::record_book::RecordBook;
use super::stored_works::StoredWorks;
use crate::access_watch::AccessWatch;
use crate::env::Env;
use crate::manifest_work::{Observers, RecordSeen};
use crate::queries::Queries;
use crate::work::Work;
use crate::{AgentDeps, ManifestWork, WorkChanged};

/// Timeout for stopping a child. Children cancel their work, so it expires only if the arbiter is
/// blocked.
pub(super) const STOP_LIMIT: Duration = Duration::from_secs(5);

/// Delay before refused messages are retried.
const FLUSH_AFTER: Duration = Duration::from_millis(50);

/// The lifecycle of a work's actor.
#[derive(Debug)]
pub(super) enum Child {
    Running(Addr<ManifestWork>),
    /// It is being stopped.
    Stopping {
        addr: Addr<ManifestWork>,
        /// The new state, if the work reappears in the meantime.
        next: Option<Box<Work>>,
    },
}

/// The actor of one managed cluster.
#[derive(Debug)]
pub struct ClusterAgent {
    pub(super) deps: AgentDeps,
    pub(super) env: Arc<Env>,
    /// Records on the cluster.
    pub(super) book: RecordBook,
    pub(super) children: HashMap<WorkName, Child>,
    pub(super) queries: Queries,
    /// Updates that a full mailbox refused.
    pub(super) outbox: Outbox<WorkName, WorkChanged>,
    pub(super) record_outbox: Outbox<WorkName, RecordSeen>,
    pub(super) flushing: bool,
    pub(super) probe: Option<SpawnHandle>,
    pub(super) works: Option<SpawnHandle>,
    /// The streams that follow the bus connection.
    pub(super) link: Vec<SpawnHandle>,
    pub(super) link_health: Option<StreamHealth>,
    pub(super) observers: Option<Observers>,
    /// The RBAC watch, once a work has used an executor.
    pub(super) access: Option<Addr<AccessWatch>>,
    pub(super) rules: Option<RuleActors>,
    /// The works seen in the running list.
    pub(super) listing: Option<HashSet<WorkName>>,
    /// Counts the lists of the hub's works.
    pub(super) epoch: u64,
    /// The works from the agent's disk, until they have been checked.
    pub(super) stored: Option<StoredWorks>,
    /// Whether the works on the hub have been listed.
    pub(super) synced: bool,
    /// Set while stopping, because a cancelled stream may still deliver buffered events.
    pub(super) stopping: bool,
}

impl ClusterAgent {
    pub(crate) fn new(deps: AgentDeps) -> Self {
        let env = Arc::new(Env::new(&deps));
        Self {
            stored: deps.hub_link.as_ref().map(|_| StoredWorks::new()),
            deps,
            env,
            book: RecordBook::default(),
            children: HashMap::new(),
            queries: Queries::default(),
            outbox: Outbox::default(),
            record_outbox: Outbox::default(),
            flushing: false,
            probe: None,
            works: None,
            link: Vec::new(),
            link_health: None,
            observers: None,
            access: None,
            rules: None,
            listing: None,
            epoch: 0,
            synced: false,
            stopping: false,
        }
    }

    pub(crate) fn child(&self, name: &WorkName) -> Option<&Addr<ManifestWork>> {
        match self.children.get(name) {
            Some(Child::Running(addr)) => Some(addr),
            _ => None,
        }
    }

    /// Whether the hub has this work. One whose actor is being stopped is gone.
    pub(super) fn has_work(&self, name: &str) -> bool {
        match self.children.get(name) {
            Some(Child::Running(_)) => true,
            Some(Child::Stopping { next, .. }) => next.is_some(),
            None => false,
        }
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &Addr<ManifestWork>> {
        self.children.values().filter_map(|child| match child {
            Child::Running(addr) => Some(addr),
            Child::Stopping { .. } => None,
        })
    }

    /// Takes over the retries of an actor that has stopped. Settled works make no requests, so
    /// nothing else would notice that the cluster is back.
    pub(super) fn probe_spoke(&mut self, ctx: &mut Context<Self>) {
        if self.probe.is_some() || !self.env.spoke.is_failing() {
            return;
        }
        let probe = self.deps.io.run(self.env.spoke.clone().probe());
        let probe = wrap_future::<_, Self>(probe).map(|_, actor, _| actor.probe = None);
        self.probe = Some(ctx.spawn(probe));
    }

    pub(super) fn flush_later(&mut self, ctx: &mut Context<Self>) {
        if self.outbox.is_empty() && self.record_outbox.is_empty() || self.flushing {
            return;
        }
        self.flushing = true;
        ctx.run_later(FLUSH_AFTER, |actor, ctx| {
            actor.flushing = false;
            let mut outbox = std::mem::take(&mut actor.outbox);
            outbox.flush(|name| actor.child(name));
            actor.outbox = outbox;
            let mut outbox = std::mem::take(&mut actor.record_outbox);
            outbox.flush(|name| actor.child(name));
            actor.record_outbox = outbox;
            actor.flush_later(ctx);
        });
    }
}
