//! The sections of the settings file, except those for MQTT, clusters and sinks.

use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use muster_fleet::replicaset::{Choices, Defaults, RemovalRules};
use serde::Deserialize;

use super::problem::Conflict;
use super::stores::Store;
use super::{duration, list};

/// The hub and its API server.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[allow(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct Hub {
    /// The API server that stores the hub's objects.
    pub api: HubApi,
    /// What sets get for the options that they leave out.
    pub defaults: HubDefaults,
    /// Where the embedded API server keeps them.
    pub store: Store,
    /// Listen address of the embedded API server.
    pub listen: SocketAddr,
    /// DNS names and IP addresses under which clients reach the embedded API server.
    #[serde(default, deserialize_with = "list::deserialize")]
    pub names: Vec<String>,
    /// Connection limit of the embedded API server. By default, derived from the file descriptor
    /// limit.
    pub max_connections: Option<NonZeroUsize>,
    /// Memory of the embedded API for stored objects, in MiB.
    pub max_objects_mib: NonZeroU32,
    /// Memory of the embedded API for old versions of objects, in MiB.
    pub max_history_mib: NonZeroU32,
    /// Memory of the embedded API for requests and responses, in MiB.
    pub max_requests_mib: NonZeroU32,
    /// Data directory of the embedded API server. `None` keeps objects in memory.
    pub data_dir: Option<PathBuf>,
    /// Kubeconfig of the hub's cluster. `None` infers it as kubectl does.
    pub kubeconfig: Option<PathBuf>,
    /// The kubeconfig context. Defaults to the current one.
    pub context: Option<String>,
    /// Whether to create missing CRDs on the hub's cluster.
    pub install_crds: bool,
    /// Whether this hub resolves placements and registers the configured clusters. On by default
    /// with the embedded API server, where no other controller would.
    pub resolve_placements: Option<bool>,
    /// Whether a namespace needs a ManagedClusterSetBinding for every cluster.
    pub require_bindings: bool,
    /// Whether approvals and the removal of gates need the verb `approve`.
    pub restrict_approvals: bool,
    /// Whether this hub serves live queries. On by default with the embedded API server.
    pub queries: Option<bool>,
    /// How long to wait for the agent of a removed cluster to return.
    #[serde(deserialize_with = "duration::deserialize")]
    pub abandon_after: Duration,
    /// How long no further cluster must have been deselected before works are deleted.
    #[serde(deserialize_with = "duration::deserialize")]
    pub deselect_after: Duration,
    /// A mass removal affects at least this many clusters.
    pub mass_removal_min_clusters: NonZeroU32,
    /// A mass removal affects more than this share of a set's clusters.
    pub mass_removal_percent: NonZeroU32,
    /// How long a mass removal waits.
    #[serde(deserialize_with = "duration::deserialize")]
    pub mass_removal_delay: Duration,
    /// Whether a mass removal waits for an approval instead.
    pub mass_removal_require_approval: bool,
    /// The `protectData` of replica sets that have none.
    pub protect_data: bool,
    /// The custom resources that are data without a finalizer.
    #[serde(default, deserialize_with = "list::deserialize")]
    pub data_kinds: Vec<String>,
    /// The custom resources whose finalizers destroy no data.
    #[serde(default, deserialize_with = "list::deserialize")]
    pub harmless_kinds: Vec<String>,
    /// The `minSuccessTime` of replica sets that have none, where pods were replaced.
    #[serde(deserialize_with = "duration::deserialize")]
    pub min_success_time: Duration,
    /// The `healthCheck` of replica sets that have none.
    pub health_check: muster_api::set_options::HealthCheck,
    /// The URL that receives the milestones of rollouts.
    pub notify_url: Option<String>,
    /// The file with the key that signs them.
    pub notify_key_file: Option<PathBuf>,
    /// Whether the hub uses leader election. On by default with PostgreSQL, in a pod or if
    /// `lease_namespace` is set. An embedded hub without PostgreSQL has none.
    pub leader_election: Option<bool>,
    /// Namespace of the lease. Defaults to the pod's, then `open-cluster-management-hub`.
    pub lease_namespace: Option<String>,
    /// How long candidates wait before taking over a lease that has not been renewed.
    #[serde(deserialize_with = "duration::deserialize")]
    pub lease_duration: Duration,
    /// How long the leader keeps trying to renew before it steps down.
    #[serde(deserialize_with = "duration::deserialize")]
    pub lease_renew_deadline: Duration,
    /// Interval between attempts to acquire or renew the lease.
    #[serde(deserialize_with = "duration::deserialize")]
    pub lease_retry_period: Duration,
}

/// The defaults of a hub's sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HubDefaults {
    /// As in Open Cluster Management.
    Ocm,
    /// The built-in ones.
    Safe,
}

impl Hub {
    /// Returns whether the hub's objects end with its process.
    pub fn is_in_memory(&self) -> bool {
        self.api == HubApi::Embedded && self.data_dir.is_none()
    }

    /// Returns what sets get for the options that they leave out.
    pub fn set_defaults(&self) -> Defaults {
        let checks_health = self.health_check == muster_api::set_options::HealthCheck::WellKnown;
        let choices = match self.defaults {
            HubDefaults::Safe => Choices::SAFE,
            HubDefaults::Ocm => Choices::OCM,
        };
        Defaults::new(choices, checks_health)
    }

    /// Returns how long the removals of sets without `massRemoval` wait.
    pub const fn removal_rules(&self) -> RemovalRules {
        RemovalRules {
            settle: self.deselect_after,
            min_clusters: self.mass_removal_min_clusters.get(),
            percent: self.mass_removal_percent.get(),
            delay: self.mass_removal_delay,
            needs_approval: self.mass_removal_require_approval,
        }
    }

    /// Returns [`Hub::queries`] or its default.
    pub fn serves_queries(&self) -> bool {
        self.queries.unwrap_or(self.api == HubApi::Embedded)
    }

    /// Returns [`Hub::resolve_placements`] or its default.
    pub fn resolves_placements(&self) -> bool {
        self.resolve_placements
            .unwrap_or(self.api == HubApi::Embedded)
    }
}

/// The API server that stores the hub's objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HubApi {
    /// muster's own API server.
    Embedded,
    /// A Kubernetes cluster.
    Kubeconfig,
}

/// The transport for works and status.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Transport {
    /// The selected driver.
    pub driver: Driver,
}

/// The way works and status move between hub and agents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Driver {
    /// Within the process.
    Loopback,
    /// Through the hub's API server.
    Kube,
    /// As CloudEvents over an MQTT broker.
    Mqtt,
    /// As CloudEvents over gRPC.
    Grpc,
}

impl Driver {
    /// Returns whether works travel as CloudEvents.
    pub const fn uses_events(self) -> bool {
        matches!(self, Self::Mqtt | Self::Grpc)
    }
}

/// Status feedback settings.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Feedback {
    /// Polling interval for objects whose scrape type is Poll.
    #[serde(deserialize_with = "duration::deserialize")]
    pub poll_interval: Duration,
    /// Maximum size of a list or object value, in bytes of JSON.
    pub max_json_raw_bytes: NonZeroU32,
    /// The average time between two status writes of a busy replica set.
    #[serde(deserialize_with = "duration::deserialize")]
    pub coalesce: Duration,
    /// Whether lists and objects are reported, as JSON text.
    pub raw_json: bool,
}

/// Settings for feedback and rule watches.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Watch {
    /// Maximum number of open watches per agent. 0 polls everything.
    pub max_watches: u32,
    /// How many of them may follow the metadata of polled objects.
    pub max_poll_watches: u32,
    /// The number of objects of one type in one namespace at which they start to share a watch.
    pub widen_after: NonZeroU32,
    /// Whether ready works release their watches.
    pub stop_when_ready: bool,
    /// The quiet period after a rule change before watches are updated.
    #[serde(deserialize_with = "duration::deserialize")]
    pub debounce: Duration,
    /// Maximum delay of that update while rules keep changing.
    #[serde(deserialize_with = "duration::deserialize")]
    pub debounce_max: Duration,
    /// Interval between periodic checks of the rule watches.
    #[serde(deserialize_with = "duration::deserialize")]
    pub heartbeat: Duration,
    /// The policy for restarting rule watches when the watched resources change.
    pub restart: Restart,
}

impl Watch {
    pub(super) fn conflicts(&self) -> Option<Conflict> {
        (self.debounce > self.debounce_max).then(|| Conflict {
            key: "watch.debounce",
            found: format!("{:?}", self.debounce),
            rule: format!(
                "must not exceed watch.debounce_max ({:?})",
                self.debounce_max
            ),
            others: &["watch.debounce_max"],
        })
    }
}

/// The live queries that an agent answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Queries {
    /// None.
    Off,
    /// Those for objects.
    Objects,
    /// Those for objects and for logs.
    All,
}

/// The policy for restarting rule watches when the watched resources change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Restart {
    /// Restarts all watches.
    Wholesale,
    /// Starts only the new watches.
    Incremental,
}

/// Settings shared by all watch rules.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Rules {
    /// Maximum number of buffered events per sink.
    pub queue_events: NonZeroU32,
    /// Maximum size of the objects in those events, in bytes.
    pub queue_bytes: NonZeroU32,
    /// Directory that persists the delivery state of sinks. `None` disables persistence.
    pub data_dir: Option<PathBuf>,
    /// Resources to exclude even if a rule names them, as `resource.group`.
    #[serde(deserialize_with = "list::deserialize")]
    pub never_watch: Vec<String>,
}

/// Settings shared by all agents in the process.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct Agent {
    /// Number of works to apply concurrently.
    pub workers: NonZeroUsize,
    /// The ID that marks the agents' AppliedManifestWorks. Defaults to a hash of the hub's address.
    pub agent_id: Option<String>,
    /// How long to keep objects after their work disappears from the hub without a regular
    /// deletion. Without it, they stay.
    #[serde(default, deserialize_with = "duration::deserialize_some")]
    pub eviction_grace: Option<Duration>,
    /// The live queries to answer.
    pub queries: Queries,
    /// Average requests per second to a spoke. A negative value disables the limit.
    pub spoke_qps: Option<f64>,
    /// Maximum burst of requests to a spoke.
    pub spoke_burst: Option<NonZeroU32>,
    /// Average requests per second to the hub. A negative value disables the limit.
    pub hub_qps: Option<f64>,
    /// Maximum burst of requests to the hub.
    pub hub_burst: Option<NonZeroU32>,
    /// Whether the agents use leader election. On by default in a pod, or if `lease_namespace` or
    /// `lease_kubeconfig` is set.
    pub leader_election: Option<bool>,
    /// Namespace of the lease. Defaults to the pod's, then `open-cluster-management-agent`.
    pub lease_namespace: Option<String>,
    /// Kubeconfig of the cluster that stores the lease. Defaults to the pod's cluster, then the
    /// spoke.
    pub lease_kubeconfig: Option<PathBuf>,
    /// How long candidates wait before taking over a lease that has not been renewed.
    #[serde(deserialize_with = "duration::deserialize")]
    pub lease_duration: Duration,
    /// How long the leader keeps trying to renew before it steps down.
    #[serde(deserialize_with = "duration::deserialize")]
    pub lease_renew_deadline: Duration,
    /// Interval between attempts to acquire or renew the lease.
    #[serde(deserialize_with = "duration::deserialize")]
    pub lease_retry_period: Duration,
    /// Files that make the process exit when they change, so that a restart picks them up.
    #[serde(default, deserialize_with = "list::deserialize")]
    pub terminate_on_files: Vec<String>,
}

/// Simulated clusters.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Simulator {
    /// How long a replica takes to become ready.
    #[serde(deserialize_with = "duration::deserialize")]
    pub pace: Duration,
    /// Workloads that fail, as `[CLUSTER/]WORKLOAD=FAILURE`.
    #[serde(default, deserialize_with = "list::deserialize")]
    pub failures: Vec<String>,
}

/// Logs, metrics and probes.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Telemetry {
    /// HTTP address for metrics and probes.
    pub listen: SocketAddr,
    /// HTTPS address for metrics and probes. Defaults to `0.0.0.0:8443` for standalone agents in a
    /// pod, and is otherwise off.
    pub https_listen: Option<SocketAddr>,
    /// Whether metrics and probes need a login there.
    pub https_requires_login: bool,
    /// Minimum TLS version. Defaults to 1.2.
    pub tls_min_version: Option<TlsVersion>,
    /// IANA names of the allowed TLS 1.2 cipher suites. Empty allows all.
    #[serde(default, deserialize_with = "list::deserialize")]
    pub tls_cipher_suites: Vec<String>,
    /// Host names accepted over HTTP in addition to IP addresses and `localhost`.
    #[serde(default, deserialize_with = "list::deserialize")]
    pub allowed_hosts: Vec<String>,
    /// Whether other machines may see the dashboard and `/debug` over HTTP, without a login.
    pub open_dashboard: bool,
    /// Connection limit per port. By default, derived from the file descriptor limit.
    pub max_connections: Option<NonZeroUsize>,
    /// Log format.
    pub log_format: LogFormat,
    /// Log filter, in `tracing`'s `EnvFilter` syntax.
    pub log_level: String,
}

/// TLS versions, named as in Kubernetes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum TlsVersion {
    /// 1.2.
    #[serde(rename = "VersionTLS12")]
    V12,
    /// 1.3.
    #[serde(rename = "VersionTLS13")]
    V13,
}

/// Log format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable lines.
    Text,
    /// One JSON object per line.
    Json,
}
