//! Errors that keep a process from starting.

use std::path::PathBuf;

use super::agents::ClusterError;
use super::events::LinkError;
use crate::features::MissingFeature;

/// A startup failure. Each message names the component at fault.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The hub's API cannot be served or reached.
    #[error(transparent)]
    Hub(#[from] HubError),
    /// A cluster cannot be set up, or its settings are invalid.
    #[error("cluster {name}: {source}")]
    Cluster {
        /// Name of the cluster.
        name: String,
        /// The underlying error.
        source: ClusterError,
    },
    /// The broker, an MQTT connection or a sink cannot be set up.
    #[error(transparent)]
    Link(#[from] LinkError),
    /// An agent cannot access the works on the hub.
    #[error("failed to access works on the hub: {0}")]
    Works(#[from] muster_workclient::BuildError),
    /// The keys of the stores are unusable.
    #[error("encryption.key_file: {0}")]
    Keys(#[from] super::KeyFileError),
    /// The HTTP address for metrics and probes cannot be bound.
    #[error("telemetry.listen: {0}")]
    Telemetry(std::io::Error),
    /// The HTTPS address cannot be bound, or the certificate cannot be generated.
    #[error("telemetry.https_listen: {0}")]
    Https(std::io::Error),
    /// The cluster that stores the lease cannot be reached.
    #[error("lease: {0}")]
    Lease(ClusterError),
    /// This build lacks the hub.
    #[error(transparent)]
    Feature(#[from] MissingFeature),
    /// The hub would lose its objects at its next start, and real clusters depend on them.
    #[error(
        "hub.data_dir is not set, so a restart would lose every set and work; set it to a directory \
         that lasts. Only `muster run` with nothing but simulated clusters needs none"
    )]
    NoStore,
    /// The agents in the hub's process cannot learn the name of their records.
    #[error("failed to read the hub's identity from its namespace kube-system: {0}")]
    HubIdentity(#[source] Box<kube::Error>),
    /// Standalone agents have no cluster to serve.
    #[error("no cluster is configured: add [[clusters]]")]
    NoClusters,
    /// Standalone agents are configured with the loopback driver.
    #[error(
        "transport.driver: \"loopback\" needs the hub in the same process; standalone agents \
         need \"kube\", \"mqtt\" or \"grpc\""
    )]
    LoopbackWithoutHub,
    /// Standalone agents have no gRPC server to connect to.
    #[error("transport.driver: \"grpc\" needs grpc.url or grpc.config_file for standalone agents")]
    GrpcWithoutServer,
}

/// A failure to set up the hub's API.
#[derive(Debug, thiserror::Error)]
pub enum HubError {
    /// The data directory cannot be created.
    #[error("hub.data_dir: failed to create {path}: {source}")]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The kubeconfig cannot be written to the data directory.
    #[error("hub.data_dir: failed to write a kubeconfig to {path}: {source}")]
    WriteKubeconfig {
        /// The directory.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The embedded API server cannot start, for example because its store is corrupt.
    #[error("failed to start the embedded hub API: {0}")]
    Build(#[from] muster_apiserver::BuildError),
    /// The embedded API server lacks a type that access control reads.
    #[error("failed to start the embedded hub API: {0}")]
    Mirror(#[from] muster_apiserver::MirrorError),
    /// The URL of a database or one of its files is unusable.
    #[error("{key}: {source}")]
    Store {
        /// The setting that names the database.
        key: &'static str,
        /// The cause.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The URL for notifications is invalid.
    #[error("hub.notify_url: {0}")]
    NotifyUrl(Box<dyn std::error::Error + Send + Sync>),
    /// A file with credentials or policies is unusable.
    #[error("{key}: {path}: {source}")]
    Auth {
        /// The setting that names it.
        key: &'static str,
        /// The file.
        path: PathBuf,
        /// The cause.
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The embedded API server cannot be served.
    #[error("hub.listen: {0}")]
    Serve(#[from] muster_apiserver::ServeError),
    /// The gRPC port cannot be bound.
    #[error("grpc.listen: failed to listen on {listen}: {source}")]
    GrpcListen {
        /// The address.
        listen: std::net::SocketAddr,
        /// The I/O error.
        source: std::io::Error,
    },
    /// The hub has no port to send its works from.
    #[error("transport.driver: \"grpc\" needs grpc.listen for a hub")]
    NoGrpcPort,
    /// The hub's kubeconfig is missing or invalid.
    #[error("hub.kubeconfig: {0}")]
    Kubeconfig(#[from] Box<kube::config::KubeconfigError>),
    /// Neither a kubeconfig nor a service account was found.
    #[error("hub.api is \"kubeconfig\", but no kubeconfig was found: {0}")]
    Infer(#[from] muster_kubeclient::InferError),
    /// The client could not be created.
    #[error("failed to create a client for the hub: {0}")]
    Client(#[from] kube::Error),
}
