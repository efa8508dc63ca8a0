//! Explains why an object is not ready, as a tree of related objects and their states.
//!
//! ```text
//! ManifestWorkReplicaSet ─ Placement ─ ManagedCluster ─ ManifestWork ─ object of a manifest
//! WatchRule              ─ Sink, Resource
//! ```
//!
//! [`explain_set`], [`explain_work_on_cluster`] and [`explain_rule`] build the tree, and
//! [`first_cause`] finds its root cause. [`work_verdict`] summarizes a single work.

mod cause;
mod clock;
mod cluster;
mod node;
pub mod reasons;
mod rule;
mod set;
mod work;

pub use cause::{Cause, first_cause};
pub use clock::WorkStart;
pub use cluster::{agent_verdict, explain_work_on_cluster, mark_behind};
pub use node::{Node, NodeState, State};
pub use rule::{FetchedRule, explain_rule};
pub use set::{FetchedSet, Lookup, explain_owner, explain_set};
pub use work::{
    FetchedWork, work_problem, work_unjudged, work_unsupported, work_verdict, work_wait,
};

#[cfg(test)]
mod tests;
