//! Settings: what they are, and how they come together from files, environment and flags.
//!
//! Layers, each over the one before: `config/default.toml` (built in, with every key), a TOML file,
//! the environment (`MUSTER__FEEDBACK__POLL_INTERVAL=30s`), flags. Every layer is checked as it
//! stands, against one table of keys, so that all problems are told at once and each with its
//! place.
//!
//! ```
//! use muster::settings::{Settings, Sources};
//!
//! let sources = Sources::default().with_flag("feedback.poll_interval", "30s");
//! let settings = Settings::load(&sources)?;
//! assert_eq!(settings.feedback.poll_interval.as_secs(), 30);
//!
//! let sources = Sources::default().with_flag("feedback.pol_interval", "30s");
//! let error = Settings::load(&sources).unwrap_err();
//! assert!(error.to_string().contains("feedback.poll_interval"));
//! # Ok::<(), muster::settings::SettingsError>(())
//! ```

mod check;
mod cluster;
mod duration;
mod events;
mod layers;
mod lease_times;
mod list;
mod list_entry;
mod listing;
mod lookup;
mod merged;
mod model;
mod problem;
#[cfg(test)]
mod reference_page;
mod running;
mod sections;
mod sink;
mod sources;

pub(crate) use cluster::check_name;
pub use cluster::{Cluster, ClusterAccess};
pub use duration::parse as parse_duration;
pub use events::{Broker, EventDialect, Mqtt};
pub use lease_times::{LEASE_JITTER, LeaseTimes};
pub use listing::{Effective, effective};
pub(crate) use merged::value_of;
pub use merged::{Unusable, refuse};
pub use model::Settings;
pub use problem::{Problem, SettingsError};
pub use running::{Changes, Running};
pub use sections::{
    Agent, Driver, Feedback, Hub, HubApi, LogFormat, Restart, Rules, Simulator, Telemetry,
    TlsVersion, Transport, Watch,
};
pub use sink::{GitSink, Sink, SinkKind};
pub use sources::Sources;

#[cfg(test)]
mod tests;
