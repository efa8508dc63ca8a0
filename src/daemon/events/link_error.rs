//! Errors in setting up the broker, connections and sinks.

use std::path::{Path, PathBuf};

use muster_cloudevents::bus::driver_file::ConfigError;
use muster_cloudevents::bus::tls::TlsError;
#[cfg(feature = "grpc")]
use muster_grpc::client::DialError;
use muster_workclient::events::EventsError;

use super::source_id;
use crate::features::MissingFeature;

/// A failure to set up the broker, a connection or a sink.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    /// A file cannot be read.
    #[error("{key}: cannot read {}: {source}", path.display())]
    Read {
        /// The setting that names it.
        key: &'static str,
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
    /// OCM's config file for a driver is invalid.
    #[error("{key}: {}: {source}", path.display())]
    Config {
        /// The setting that names it.
        key: &'static str,
        /// The file.
        path: PathBuf,
        /// The parse error.
        source: ConfigError,
    },
    /// The users file is invalid.
    #[cfg(feature = "broker")]
    #[error("broker.users_file: {}: {source}", path.display())]
    Users {
        /// The file.
        path: PathBuf,
        /// The parse error.
        source: super::users_file::UsersError,
    },
    /// A broker user is a duplicate or has an invalid password hash.
    #[cfg(feature = "broker")]
    #[error("broker.users_file: {0}")]
    Identity(#[from] muster_broker::IdentityError),
    /// The hub's source ID cannot be determined.
    #[error(transparent)]
    SourceId(#[from] source_id::SourceIdError),
    /// The source ID would be a login, which other hubs may have too.
    #[error(
        "mqtt.source is not set, and hubs that share a login would share its ID; set mqtt.source = {0:?} \
         if no other hub has that ID, and else one of its own"
    )]
    SharedSource(String),
    /// Works would travel in the clear, and nobody has asked for that.
    #[error(
        "{key}: {address} has no TLS, so Secrets and passwords would cross the network in the clear; set \
         up TLS, or allow that with mqtt.tls = false"
    )]
    NoTls {
        /// The setting with the address.
        key: &'static str,
        /// The address.
        address: String,
    },
    /// The broker cannot start.
    #[cfg(feature = "broker")]
    #[error("broker: {0}")]
    Broker(#[from] muster_broker::BrokerError),
    /// The hub's CA cannot be used.
    #[error("broker.use_hub_ca: {0}")]
    HubCa(#[from] muster_apiserver::IdentityError),
    /// The certificates for the broker cannot be used.
    #[error("mqtt: {0}")]
    Tls(#[from] TlsError),
    /// The address or the credentials for a gRPC server cannot be used.
    #[cfg(feature = "grpc")]
    #[error("grpc: {0}")]
    Grpc(#[from] DialError),
    /// The names do not match the topics.
    #[error("mqtt: {0}")]
    Events(#[from] EventsError),
    /// This build lacks a feature that the settings need.
    #[error(transparent)]
    Feature(#[from] MissingFeature),
    /// The data directory cannot be created.
    #[error("mqtt.data_dir: failed to create {}: {source}", path.display())]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// The I/O error.
        source: std::io::Error,
    },
}

impl LinkError {
    /// Returns the certificate, key or token file at fault, if the error does not know its setting.
    pub(in crate::daemon) fn file(&self) -> Option<&Path> {
        match self {
            Self::Tls(error) => Some(tls_file(error)),
            #[cfg(feature = "grpc")]
            Self::Grpc(DialError::Tls(error)) => Some(tls_file(error)),
            #[cfg(feature = "grpc")]
            Self::Grpc(DialError::TokenFile { path, .. }) => Some(path),
            #[cfg(feature = "broker")]
            Self::Broker(muster_broker::BrokerError::Tls(
                muster_broker::TlsError::Read { file, .. }
                | muster_broker::TlsError::Pem { file, .. }
                | muster_broker::TlsError::Unusable { file, .. },
            )) => Some(file),
            _ => None,
        }
    }

    /// Returns the key of the setting at fault.
    pub(in crate::daemon) const fn key(&self) -> &'static str {
        match self {
            Self::Read { key, .. } | Self::Config { key, .. } | Self::NoTls { key, .. } => key,
            #[cfg(feature = "grpc")]
            Self::Grpc(_) => "grpc.url",
            #[cfg(feature = "broker")]
            Self::Users { .. } | Self::Identity(_) => "broker.users_file",
            #[cfg(feature = "broker")]
            Self::Broker(_) => "broker.listen",
            Self::Feature(_) => "", // the message names the setting
            Self::HubCa(_) => "broker.use_hub_ca",
            Self::Tls(_) => "mqtt.broker",
            Self::SourceId(_) | Self::SharedSource(_) | Self::Events(_) => "mqtt.source",
            Self::DataDir { .. } => "mqtt.data_dir",
        }
    }
}

fn tls_file(error: &TlsError) -> &Path {
    let (TlsError::Read { path, .. }
    | TlsError::Malformed { path, .. }
    | TlsError::Pair { path, .. }) = error;
    Path::new(path)
}

/// Reads the file that the setting `key` refers to.
pub(in crate::daemon) fn read(key: &'static str, path: &Path) -> Result<String, LinkError> {
    muster_privatefiles::read_text(path).map_err(|source| LinkError::Read {
        key,
        path: path.to_owned(),
        source,
    })
}
