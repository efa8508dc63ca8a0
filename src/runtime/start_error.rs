//! Errors that keep a process from starting.

use std::path::PathBuf;

use super::agents::ClusterError;
use super::events::LinkError;
use crate::features::MissingFeature;

/// Why a process could not start. Each text names the part at fault.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The hub's API cannot be served or reached.
    #[error(transparent)]
    Hub(#[from] HubError),
    /// A cluster cannot be served, or its settings are wrong.
    #[error("cluster {name}: {source}")]
    Cluster {
        /// Name of the cluster.
        name: String,
        /// What is wrong.
        source: ClusterError,
    },
    /// Works cannot travel as events.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// The hub's works cannot be reached by an agent.
    #[error("failed to access works on the hub: {0}")]
    Works(#[from] muster_workclient::BuildError),
    /// The address for metrics and probes is taken.
    #[error("telemetry.listen: {0}")]
    Telemetry(std::io::Error),
    /// The address for metrics and probes over HTTPS is taken, or there is no certificate.
    #[error("telemetry.https_listen: {0}")]
    Https(std::io::Error),
    /// The cluster that has the lease cannot be reached.
    #[error("lease: {0}")]
    Lease(ClusterError),
    /// This build lacks the hub.
    #[error(transparent)]
    Feature(#[from] MissingFeature),
    /// Standalone agents have no cluster to serve.
    #[error("no cluster is configured: add [[clusters]]")]
    NoClusters,
    /// Standalone agents are configured with the loopback driver.
    #[error(
        "transport.driver: \"loopback\" needs the hub in the same process; standalone agents \
         need \"kube\" or \"mqtt\""
    )]
    LoopbackWithoutHub,
}

/// Why the hub's API is not there.
#[derive(Debug, thiserror::Error)]
pub enum HubError {
    /// The data directory cannot be made.
    #[error("hub.data_dir: failed to create {path}: {source}")]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// What the system says.
        source: std::io::Error,
    },
    /// The kubeconfig of the embedded API server cannot be left in the data directory.
    #[error("hub.data_dir: failed to write a kubeconfig to {path}: {source}")]
    WriteKubeconfig {
        /// The directory.
        path: PathBuf,
        /// What the system says.
        source: std::io::Error,
    },
    /// The embedded API server cannot start, for example over a damaged store.
    #[error("failed to start the embedded hub API: {0}")]
    Build(#[from] muster_apiserver::BuildError),
    /// The embedded API server cannot be served.
    #[error("hub.listen: {0}")]
    Serve(#[from] muster_apiserver::ServeError),
    /// The kubeconfig of the hub is missing or wrong.
    #[error("hub.kubeconfig: {0}")]
    Kubeconfig(#[from] Box<kube::config::KubeconfigError>),
    /// Neither a kubeconfig nor a service account was found.
    #[error("hub.api is \"kubeconfig\", but no kubeconfig was found: {0}")]
    Infer(#[from] kube::config::InferConfigError),
    /// The settings do not make a client.
    #[error("failed to create a client for the hub: {0}")]
    Client(#[from] kube::Error),
}
