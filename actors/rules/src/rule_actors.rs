//! Starts and stops the rule actors of a cluster.

use std::time::Duration;

use actix::Addr;
use muster_runtime::supervision::stop;

use crate::config::{ClusterDeps, RulesDeps};
use crate::rule_slot::rule_slot;
use crate::rule_store::RuleStore;
use crate::rule_supervisor::RuleSupervisor;

/// How long each of the two actors may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(6);

/// The running rule actors of a cluster.
#[derive(Debug, Clone)]
pub struct RuleActors {
    pub(crate) store: Addr<RuleStore>,
    pub(crate) supervisor: Addr<RuleSupervisor>,
}

impl RuleActors {
    /// Starts the actors on the current arbiter.
    pub fn start(deps: ClusterDeps, rules: RulesDeps) -> Self {
        let (registry, cluster) = (deps.registry.clone(), deps.cluster.clone());
        let (publisher, receiver) = rule_slot();
        let supervisor = RuleSupervisor::new(deps.clone(), rules, receiver);
        let supervisor = registry.start("RuleSupervisor", cluster.to_string(), supervisor);
        let store = RuleStore::new(deps, publisher, supervisor.clone().recipient());
        let store = registry.start("RuleStore", cluster, store);
        Self { store, supervisor }
    }

    /// Stops watching rules, then flushes the sinks.
    pub async fn stop(self) {
        stop(&self.store, STOP_TIMEOUT).await;
        stop(&self.supervisor, STOP_TIMEOUT).await;
    }
}
