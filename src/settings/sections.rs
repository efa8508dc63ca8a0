//! The sections of the settings file, except those for MQTT, clusters and sinks.

use std::net::SocketAddr;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;

use super::problem::Conflict;
use super::{duration, list};

/// The hub and its API server.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Hub {
    /// Where the hub's objects live.
    pub api: HubApi,
    /// Where the embedded API server listens.
    pub listen: SocketAddr,
    /// Most connections to the embedded API server; `None` follows from the descriptor limit.
    pub max_connections: Option<NonZeroUsize>,
    /// Where the embedded API server keeps its objects; `None` keeps them in memory.
    pub data_dir: Option<PathBuf>,
    /// Access to the hub's cluster; `None` infers it as kubectl does.
    pub kubeconfig: Option<PathBuf>,
    /// Context in the kubeconfig; `None` takes the current one.
    pub context: Option<String>,
    /// Whether CRDs that the hub's cluster lacks are created there.
    pub install_crds: bool,
    /// Whether this hub decides placements and registers the configured clusters; `None` does so
    /// with the embedded API server, where nobody else would.
    pub resolve_placements: Option<bool>,
    /// How long the agent of a cluster that was given up may still come back.
    #[serde(deserialize_with = "duration::deserialize")]
    pub abandon_after: Duration,
    /// Whether the hub on a Kubernetes cluster works only while this process holds a lease there.
    /// `None`: in a pod, or where the lease has a namespace. There is none over the embedded API
    /// server.
    pub leader_election: Option<bool>,
    /// Namespace of the lease; `None` is the pod's, else `open-cluster-management-hub`.
    pub lease_namespace: Option<String>,
    /// How long others wait for a holder that does not renew.
    #[serde(deserialize_with = "duration::deserialize")]
    pub lease_duration: Duration,
    /// How long a holder that cannot renew goes on.
    #[serde(deserialize_with = "duration::deserialize")]
    pub lease_renew_deadline: Duration,
    /// Time between two tries to take or renew.
    #[serde(deserialize_with = "duration::deserialize")]
    pub lease_retry_period: Duration,
}

impl Hub {
    /// [`Hub::resolve_placements`] with its default.
    pub fn resolves_placements(&self) -> bool {
        self.resolve_placements
            .unwrap_or(self.api == HubApi::Embedded)
    }
}

/// Where the hub's objects live.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HubApi {
    /// In muster's own API server.
    Embedded,
    /// In a Kubernetes cluster.
    Kubeconfig,
}

/// How works and status travel.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Transport {
    /// The way they take.
    pub driver: Driver,
}

/// Ways for works and status to travel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Driver {
    /// Within the process.
    Loopback,
    /// Through the hub's API server.
    Kube,
    /// As CloudEvents over an MQTT broker.
    Mqtt,
}

/// How live values come back.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Feedback {
    /// Time between two reads of an object whose scrape type is Poll.
    #[serde(deserialize_with = "duration::deserialize")]
    pub poll_interval: Duration,
    /// Longest list or object that a value may hold, in bytes of JSON.
    pub max_json_raw_bytes: NonZeroU32,
    /// How long a change of status waits for others to be sent along.
    #[serde(deserialize_with = "duration::deserialize")]
    pub coalesce: Duration,
    /// Whether lists and objects are reported, as JSON text.
    pub raw_json: bool,
}

/// Watches of objects whose values come back.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Watch {
    /// Most watch requests that an agent has open for them; 0 polls everything.
    pub max_watches: u32,
    /// Objects of one type in one namespace from which on they share a watch.
    pub widen_after: NonZeroU32,
    /// Whether works that are ready give their watches back.
    pub stop_when_ready: bool,
    /// How long watch rules have to stay as they are before their watches follow.
    #[serde(deserialize_with = "duration::deserialize")]
    pub debounce: Duration,
    /// How long the watches of rules that keep changing wait at most.
    #[serde(deserialize_with = "duration::deserialize")]
    pub debounce_max: Duration,
    /// How often the watches of rules are looked over, whatever happens.
    #[serde(deserialize_with = "duration::deserialize")]
    pub heartbeat: Duration,
    /// Which watches of rules are opened anew when rules change what is watched.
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

/// Which watches of rules are opened anew when rules change what is watched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Restart {
    /// All of them.
    Wholesale,
    /// Those that are new.
    Incremental,
}

/// What of watch rules is not in the rules.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Rules {
    /// Most events that wait for a sink.
    pub queue_events: NonZeroU32,
    /// Most bytes of objects in them.
    pub queue_bytes: NonZeroU32,
    /// Where what sinks have been told is kept over restarts; `None` keeps it nowhere.
    pub data_dir: Option<PathBuf>,
    /// Resources that are not watched even if a rule names them, each `resource.group`.
    #[serde(deserialize_with = "list::deserialize")]
    pub never_watch: Vec<String>,
}

/// What all agents of the process share.
#[derive(Debug, Clone, PartialEq, Deserialize)]
pub struct Agent {
    /// Works that are applied at the same time.
    pub workers: NonZeroUsize,
    /// Whose AppliedManifestWorks the agents take for their own; `None` is the hash of the hub's
    /// address.
    pub agent_id: Option<String>,
    /// How long objects stay whose work is gone from the hub without having been deleted there.
    #[serde(deserialize_with = "duration::deserialize")]
    pub eviction_grace: Duration,
    /// Requests a second to a cluster, on average; below 0 as many as there are.
    pub spoke_qps: f64,
    /// Requests to a cluster that may come at once.
    pub spoke_burst: NonZeroU32,
    /// Requests a second to the hub, on average; below 0 as many as there are.
    pub hub_qps: f64,
    /// Requests to the hub that may come at once.
    pub hub_burst: NonZeroU32,
    /// Whether the agents work only while this process holds a lease. `None`: in a pod, or where
    /// the lease has a namespace or a kubeconfig.
    pub leader_election: Option<bool>,
    /// Namespace of the lease; `None` is the pod's, else `open-cluster-management-agent`.
    pub lease_namespace: Option<String>,
    /// Access to the cluster that has the lease; `None` is the pod's, else the agent's own cluster.
    pub lease_kubeconfig: Option<PathBuf>,
    /// How long others wait for a holder that does not renew.
    #[serde(deserialize_with = "duration::deserialize")]
    pub lease_duration: Duration,
    /// How long a holder that cannot renew goes on.
    #[serde(deserialize_with = "duration::deserialize")]
    pub lease_renew_deadline: Duration,
    /// Time between two tries to take or renew.
    #[serde(deserialize_with = "duration::deserialize")]
    pub lease_retry_period: Duration,
    /// Files whose change ends the process, so that it starts again with what they hold now.
    #[serde(default, deserialize_with = "list::deserialize")]
    pub terminate_on_files: Vec<String>,
}

/// Simulated clusters.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Simulator {
    /// How long a replica takes to become ready.
    #[serde(deserialize_with = "duration::deserialize")]
    pub pace: Duration,
}

/// Logs, metrics and probes.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Telemetry {
    /// Where metrics and probes are served, over HTTP.
    pub listen: SocketAddr,
    /// Where metrics and probes are served over HTTPS. `None`: for agents alone in a pod on
    /// `0.0.0.0:8443`, else nowhere.
    pub https_listen: Option<SocketAddr>,
    /// Least version of TLS there; `None` is 1.2.
    pub tls_min_version: Option<TlsVersion>,
    /// Cipher suites of TLS 1.2 there, by their IANA names; none means all.
    #[serde(default, deserialize_with = "list::deserialize")]
    pub tls_cipher_suites: Vec<String>,
    /// Names that are answered to over HTTP, beside addresses and `localhost`.
    #[serde(default, deserialize_with = "list::deserialize")]
    pub allowed_hosts: Vec<String>,
    /// Most connections to each of these ports; `None` follows from the descriptor limit.
    pub max_connections: Option<NonZeroUsize>,
    /// Form of the log.
    pub log_format: LogFormat,
    /// Filter of the log, in `tracing`'s `EnvFilter` syntax.
    pub log_level: String,
}

/// Versions of TLS, as Kubernetes spells them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum TlsVersion {
    /// 1.2.
    #[serde(rename = "VersionTLS12")]
    V12,
    /// 1.3.
    #[serde(rename = "VersionTLS13")]
    V13,
}

/// Form of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// A line for people.
    Text,
    /// A JSON object a line.
    Json,
}
