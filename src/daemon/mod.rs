//! The components of a process, and the order in which they start and stop.
//!
//! | Module | Contents |
//! |---|---|
//! | `lifecycle` | [`Daemon`]: the start and stop order |
//! | `hub` | the hub's API and controllers |
//! | `agents` | the agents, their spokes and their sinks |
//! | `events` | the embedded broker and the MQTT connections |
//! | `telemetry_server` | metrics, probes and the dashboard |
//! | `revocation` | the end of a deleted cluster's certificates |
//! | `checks` | what `muster check` and the dashboard find wrong |
//! | `kube_client` | connections to Kubernetes API servers |
//! | `keys` | the keys of encrypted stores |
//! | `lease` | leader election |
//! | `preflight`, `reload` | checking settings before a start, and applying changes after it |
//!
//! If a Cargo feature is off, a `no_*.rs` stub with the same interface replaces its module. The
//! stub fails to start, so callers need no `cfg`.

mod agents;
pub(crate) mod checks;
mod context;
pub(crate) mod crds;
mod events;
mod file_changes;
#[cfg_attr(not(feature = "hub-core"), path = "no_hub.rs")]
mod hub;
pub(crate) mod keys;
mod kube_client;
mod lease;
mod lifecycle;
mod limits;
#[cfg_attr(not(feature = "dashboard"), path = "no_dashboard.rs")]
mod overview;
pub(crate) mod policies;
mod preflight;
mod probe_thread;
mod reload;
mod required_features;
mod revocation;
mod roles;
mod start_error;
mod storage_health;
mod telemetry_server;

#[cfg(feature = "demo")]
pub use agents::SimulatedCluster;
pub(crate) use agents::spoke_config;
pub use agents::{ClusterError, enrollment};
pub use events::LinkError;
#[cfg(feature = "grpc")]
pub use events::grpc_transport;
pub use file_changes::wait_for_change;
#[cfg(feature = "hub-core")]
pub use hub::{
    Comparison, LastSets, MEMORY_METRICS, confirm_store, create_data_dir, hub_config,
    staged_restore, storage, temporary_kubeconfig, used_store,
};
pub(crate) use hub::{wait_for_restore, wait_for_store};
pub use keys::KeyFileError;
pub use kube_client::kube_client;
pub(crate) use lease::in_pod;
pub use lifecycle::{Daemon, RunError};
pub use muster_ctl::process::{EXIT_TIMEOUT, exit_after, stop_signal};
pub use muster_settings::kubeconfig_files::{
    identity_dir, kubeconfig_file, read_runtime_kubeconfig, runtime_kubeconfig,
    works_kubeconfig_file,
};
pub use preflight::preflight;
pub use reload::{Hangups, METRICS, Reloader, SettingsFile};
pub use required_features::check_features;
pub use roles::Roles;
pub use start_error::{HubError, StartError};
pub use storage_health::METRICS as STORAGE_METRICS;

/// Runs `main` inside an actix system whose requests run on worker threads.
pub fn block_on<T>(main: impl Future<Output = T>) -> T {
    actix::System::with_tokio_rt(muster_ctl::process::workers).block_on(main)
}
