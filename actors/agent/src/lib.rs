//! The agent of a managed cluster: applies the works that the hub has for it, and reports back.
//!
//! ```text
//!  hub: ManifestWorks ──watch──► ClusterAgent ──WorkChanged──► ManifestWork (1 per work)
//!        ▲                        1 per cluster                     │ one pass at a time, on the
//!        │                                                          ▼ worker threads
//!        └───────────── status, finalizer ───────────────────── reconcile ──► spoke API
//! ```
//!
//! | Module | Contents |
//! |---|---|
//! | `work_receiver` | actor: the agent side of a bus |
//! | `cluster_agent` | actor: starts and stops works and evictions |
//! | `manifest_work` | actor: schedules the passes, polls and reports of one work |
//! | `eviction` | actor: removes a record without a work |
//! | `access_watch` | actor: detects RBAC changes |
//! | `pass` | reconcile, deletion and status, on the workers |
//! | `application` | the works that carry one application |
//! | `gate` | every write to the spoke |
//! | `queries` | answers to live queries |
//! | `cache` | access reviews, record versions and claims |
//! | `observe` | subscriptions, filters and pending observations |
//! | `client` | requests to the hub and the spoke |
//! | `work` | a work with its spec and status undecoded |
//! | `plans`, `requeue` | compiled rules; when to reconcile again |
//! | `settings`, `metrics`, `events` | configuration, metrics and Events |
//!
//! Pure functions in `muster-work` decide what to write and what to report.

mod access_watch;
mod application;
mod apply_error;
mod cache;
mod client;
mod cluster_agent;
mod deps;
mod env;
mod events;
mod eviction;
mod gate;
mod manifest_work;
mod metrics;
mod object_key;
mod observe;
mod pass;
mod plans;
mod queries;
mod requeue;
mod settings;
#[cfg(test)]
mod tests;
mod work;
mod work_receiver;
mod workers;

pub use access_watch::{AccessChanged, AccessWatch, AccessWatchState};
pub use cluster_agent::{ChangeSettings, ClusterAgent, ClusterAgentState};
pub use deps::AgentDeps;
pub use eviction::{Eviction, EvictionState, Recheck};
pub use manifest_work::{
    ExecutorUsed, ManifestWork, ManifestWorkState, PartChanged, RecordSeen, SettingsChanged,
    WorkChanged,
};
pub use metrics::METRICS;
#[doc(hidden)]
pub use settings::AgentSettings;
pub use work::Work;
pub use work_receiver::{WorkReceiver, WorkReceiverState};

use actix::Addr;

/// Starts the agent of a cluster on the current arbiter.
///
/// It runs until [`Stop`](muster_runtime::supervision::Stop), which stops its works first.
pub fn start(deps: AgentDeps) -> Addr<ClusterAgent> {
    let name = deps.cluster.clone();
    let registry = deps.registry.clone();
    let _span = muster_runtime::spans::cluster(&name).entered();
    registry.start("ClusterAgent", name, ClusterAgent::new(deps))
}
