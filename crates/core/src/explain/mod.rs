//! Why something is not done yet: the objects that were read, as a tree that says of each how it
//! stands.
//!
//! ```text
//! ManifestWorkReplicaSet ─ Placement ─ ManagedCluster ─ ManifestWork ─ object of a manifest
//! WatchRule              ─ Sink, Resource
//! ```
//!
//! [`explain_set`], [`explain_work_on_cluster`] and [`explain_rule`] build it, and [`first_cause`] finds the
//! node in it that everything else waits for. [`work_verdict`] says it of a work in a word.

mod cause;
mod cluster;
mod node;
pub mod reasons;
mod rule;
mod set;
mod work;

pub use cause::{Cause, first_cause};
pub use cluster::{agent_verdict, explain_work_on_cluster};
pub use node::{Node, State, Verdict};
pub use rule::{RuleSeen, explain_rule};
pub use set::{Found, SetSeen, explain_owner, explain_set};
pub use work::{WorkSeen, trouble, work_verdict};

#[cfg(test)]
mod tests;
