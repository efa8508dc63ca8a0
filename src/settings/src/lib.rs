//! Loads and validates settings from files, the environment and flags.
//!
//! Each layer overrides the previous one: the built-in `config/default.toml`, a TOML file, the
//! environment (`MUSTER__FEEDBACK__POLL_INTERVAL=30s`), and flags. Each is checked separately
//! against one table of keys, so all problems are reported together with their origins.
//!
//! ```
//! use muster_settings::{Settings, Sources};
//!
//! let sources = Sources::default().with_flag("feedback.poll_interval", "30s");
//! let settings = Settings::load(&sources)?;
//! assert_eq!(settings.feedback.poll_interval.as_secs(), 30);
//!
//! let sources = Sources::default().with_flag("feedback.pol_interval", "30s");
//! let error = Settings::load(&sources).unwrap_err();
//! assert!(error.to_string().contains("feedback.poll_interval"));
//! # Ok::<(), muster_settings::SettingsError>(())
//! ```

mod active;
mod check;
mod cluster;
mod duration;
mod grpc;
mod health_rule;
mod identities;
mod issuer;
pub mod kubeconfig_files;
mod layers;
mod lease_times;
mod list;
mod list_entry;
mod listing;
pub mod log_level;
mod lookup;
pub mod machine;
mod merged;
mod model;
mod mqtt;
mod problem;
mod proxy;
#[cfg(test)]
mod reference_page;
mod sections;
mod sink;
mod sources;
mod store_conflicts;
mod stores;

pub use active::{ActiveSettings, Changes};
pub use cluster::check_name;
pub use cluster::{Cluster, ClusterAccess};
pub use duration::parse as parse_duration;
pub use grpc::Grpc;
pub use health_rule::HealthRule;
pub use identities::{Auth, Registration};
pub use issuer::Issuer;
pub use lease_times::{LEASE_JITTER, LeaseTimes};
pub use list_entry::EntryError;
pub use listing::{Effective, effective};
pub use merged::lookup_value;
pub use merged::{Unusable, reject_unusable};
pub use model::Settings;
pub use mqtt::{Broker, EventDialect, Mqtt};
pub use problem::{Problem, SettingsError};
pub use proxy::Proxy;
pub use sections::{
    Agent, Driver, Feedback, Hub, HubApi, HubDefaults, LogFormat, Queries, Restart, Rules,
    Simulator, Telemetry, TlsVersion, Transport, Watch,
};
pub use sink::{GitSink, Sink, SinkKind};
pub use sources::Sources;
pub use stores::{Encryption, Postgres, Store, Works};

#[cfg(test)]
mod tests;
