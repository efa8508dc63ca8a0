//! The Cargo features of this build. See `docs/features.md`.

use std::fmt;

/// An optional component of the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// `muster run` and `muster hub`, with the hub's gRPC port.
    Hub,
    /// The commands that operate a hub, such as `muster status`.
    Client,
    /// The MQTT client, for works and sinks.
    Mqtt,
    /// Database files in data directories.
    FileStore,
    /// The embedded MQTT broker.
    Broker,
    /// The gRPC transport of agents.
    Grpc,
    /// Git sinks.
    Git,
    /// `muster demo` and simulated clusters.
    Demo,
    /// The web dashboard.
    Dashboard,
    /// Stores in PostgreSQL.
    Postgres,
}

/// The features that this build has.
pub const ENABLED: &[Feature] = &[
    #[cfg(feature = "hub")]
    Feature::Hub,
    #[cfg(feature = "client")]
    Feature::Client,
    #[cfg(feature = "mqtt")]
    Feature::Mqtt,
    #[cfg(feature = "file-store")]
    Feature::FileStore,
    #[cfg(feature = "broker")]
    Feature::Broker,
    #[cfg(feature = "grpc")]
    Feature::Grpc,
    #[cfg(feature = "git")]
    Feature::Git,
    #[cfg(feature = "demo")]
    Feature::Demo,
    #[cfg(feature = "dashboard")]
    Feature::Dashboard,
    #[cfg(feature = "postgres")]
    Feature::Postgres,
];

impl Feature {
    /// Fails if this feature is not in `enabled`. `needed_by` names a setting or command.
    pub fn require(self, needed_by: &str, enabled: &[Self]) -> Result<(), MissingFeature> {
        if enabled.contains(&self) {
            Ok(())
        } else {
            Err(self.missing(needed_by))
        }
    }

    /// Returns the error for a setting or command that needs this feature.
    pub fn missing(self, needed_by: &str) -> MissingFeature {
        MissingFeature {
            needed_by: needed_by.to_owned(),
            feature: self,
        }
    }
}

/// The name in `Cargo.toml`.
impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Hub => "hub",
            Self::Client => "client",
            Self::Mqtt => "mqtt",
            Self::FileStore => "file-store",
            Self::Broker => "broker",
            Self::Grpc => "grpc",
            Self::Git => "git",
            Self::Demo => "demo",
            Self::Dashboard => "dashboard",
            Self::Postgres => "postgres",
        })
    }
}

/// A setting or command needs a feature that this build lacks.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{needed_by} needs the Cargo feature \"{feature}\", which this build lacks")]
pub struct MissingFeature {
    needed_by: String,
    feature: Feature,
}
