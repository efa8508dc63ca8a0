//! The conditions that an agent reports: those of each manifest, and their sums for a work.

mod aggregate;
mod manifest;
mod merge;

pub use muster_contract::conditions::*;

pub(crate) use aggregate::is_from_rule;
pub use aggregate::{aggregate, prune_rule_conditions, work_applied, work_deleting};
pub use manifest::{ApplyFailure, is_wait, manifest_applied};
pub use merge::merge_manifest_conditions;
