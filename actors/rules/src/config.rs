//! Settings and dependencies of the rule actors.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use kube::Client;
use muster_api::ClusterName;
use muster_informers::WatchSupervisor;
use muster_runtime::supervision::{Health, Io, Registry};
use muster_watchrules::rule_events::QueueCapacity;
use muster_watchrules::watch_rules::Exclusions;

use crate::sinks::SinkFactory;

/// Settings for watch rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RuleSettings {
    /// The quiet period after a rule change before watches are updated.
    pub debounce: Duration,
    /// The maximum delay of an update while rules keep changing.
    pub debounce_max: Duration,
    /// The interval of periodic replanning.
    pub heartbeat: Duration,
    /// Whether all rule informers restart when a rule change adds or removes an area.
    pub wholesale: bool,
    /// The capacity of each sink buffer.
    pub room: QueueCapacity,
    /// Resources that are not watched even if a rule names them.
    pub never_watch: Exclusions,
    /// The directory of the sinks' state files. `None` disables them.
    pub data_dir: Option<PathBuf>,
    /// The timeout of API discovery.
    pub discovery_limit: Duration,
}

/// The rule configuration that all clusters share.
#[derive(Debug, Clone)]
pub struct RulesDeps {
    /// Settings for watch rules.
    pub settings: RuleSettings,
    /// The sinks that rules may name.
    pub sinks: BTreeMap<String, Arc<dyn SinkFactory>>,
}

/// The dependencies that the rule actors share with their cluster's agent.
#[derive(Clone)]
#[expect(missing_debug_implementations, reason = "kube::Client has none")]
pub struct ClusterDeps {
    /// Name of the cluster.
    pub cluster: ClusterName,
    /// Client of the cluster.
    pub client: Client,
    /// Runs requests on the worker threads.
    pub io: Io,
    /// Supervises the actors.
    pub registry: Registry,
    /// Collects stream states for readiness.
    pub health: Health,
    /// Opens and closes the watches.
    pub supervisor: Addr<WatchSupervisor>,
}
