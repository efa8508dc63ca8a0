//! Answers the [live queries](muster_query) of the hub's users.
//!
//! A query takes no worker of the works and no token of their rate limits, so it delays none.

mod judge;
mod kept;
mod missing;
mod reader;
mod reading;
mod responder;
mod several;

use std::collections::HashMap;
use std::sync::Arc;

use actix::Addr;
use muster_api::WorkName;
use muster_informers::WatchSupervisor;
use muster_runtime::supervision::Running;
use tokio::sync::Semaphore;

use self::responder::Responder;
use crate::AgentDeps;
use crate::env::Env;
use crate::work::{Asked, Work};

/// The most queries that read at once. Each may hold two answers' worth of JSON.
const MAX_READS: usize = 2;
/// The most queries at once, watches included.
const MAX_QUERIES: usize = 32;

/// The UID of a carrier, and whether it is being deleted.
type Identity = (Arc<str>, bool);

/// The queries of one cluster. Dropping one ends it.
#[derive(Debug)]
pub(crate) struct Queries {
    running: HashMap<WorkName, (Identity, Running<()>)>,
    reads: Arc<Semaphore>,
    slots: Arc<Semaphore>,
}

impl Default for Queries {
    fn default() -> Self {
        Self {
            running: HashMap::new(),
            reads: Arc::new(Semaphore::new(MAX_READS)),
            slots: Arc::new(Semaphore::new(MAX_QUERIES)),
        }
    }
}

impl Queries {
    /// Starts to answer a carrier, or lets go of one that is being deleted.
    pub(crate) fn seen(
        &mut self,
        work: Work,
        request: Asked,
        (deps, env): (&AgentDeps, &Arc<Env>),
        supervisor: Addr<WatchSupervisor>,
    ) {
        let (name, state) = (work.name.clone(), (Arc::clone(&work.uid), work.deleting));
        if self.running.get(&name).is_some_and(|it| it.0 == state) {
            return;
        }
        let own = || (deps.hub.clone(), deps.spoke.clone());
        let (hub, spoke) = deps.unthrottled.clone().unwrap_or_else(own);
        let responder = Responder {
            env: Arc::clone(env),
            hub,
            spoke,
            supervisor,
            reads: Arc::clone(&self.reads),
            slots: Arc::clone(&self.slots),
            work,
        };
        let task = deps.io.run(responder.run(request));
        self.running.insert(name, (state, task));
    }

    /// Ends the queries whose carriers are gone.
    pub(crate) fn retain(&mut self, exists: impl Fn(&WorkName) -> bool) {
        self.running.retain(|name, _| exists(name));
    }
}
