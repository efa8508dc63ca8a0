//! The agent of a managed cluster: applies the works that the hub has for it, and reports back.
//!
//! ```text
//!  hub: ManifestWorks ──watch──► ClusterAgent ──WorkChanged──► ManifestWork (1 per work)
//!        ▲                        1 per cluster                     │ one pass at a time, on the
//!        │                                                          ▼ worker threads
//!        └───────────── status, finalizer ───────────────────── reconcile ──► spoke API
//! ```
//!
//! | File | What |
//! |---|---|
//! | `work_receiver` | actor: the agent side of a bus |
//! | `cluster_agent` | actor: which works there are |
//! | `manifest_work` | actor: when a work is looked at |
//! | `record_watch`, `eviction` | its records on the cluster; actor: the end of one without a work |
//! | `access_watch`, `access` | actor: when rights change; what executors may do |
//! | `reconcile`, `manifest`, `apply`, `deletion` | what one look does |
//! | `evaluation` | condition rules, aside |
//! | `applied_work`, `records` | the record on the cluster, removal of objects |
//! | `observe` | subscriptions, and the path from an observation to a status patch |
//! | `status` | from what was seen to the work's status; pure |
//! | `hub`, `spoke`, `rest_mapper`, `calls` | requests |
//! | `work` | a work as it is kept |
//! | `plans`, `requeue` | compiled rules; when to reconcile again |
//! | `settings`, `metrics` | what operators set and see |
//!
//! What to write and what to report is decided in `muster-core`; nothing here decides twice.

mod access_watch;
mod cache;
mod client;
mod cluster_agent;
mod deps;
mod env;
mod eviction;
mod manifest_work;
mod metrics;
mod object_key;
mod observe;
mod pass;
mod plans;
mod record_book;
mod requeue;
mod settings;
#[cfg(test)]
mod tests;
mod work;
mod work_receiver;

pub use access_watch::{AccessChanged, AccessWatch, AccessWatchState};
pub use cluster_agent::{ChangeSettings, ClusterAgent, ClusterAgentState};
pub use deps::AgentDeps;
pub use eviction::{Eviction, EvictionState, LookAgain};
pub use manifest_work::{
    ExecutorUsed, ManifestWork, ManifestWorkState, RecordSeen, SettingsChanged, WorkChanged,
};
pub use metrics::METRICS;
#[doc(hidden)]
pub use observe::WatchedGroup;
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
    registry.start("ClusterAgent", name, ClusterAgent::new(deps))
}
