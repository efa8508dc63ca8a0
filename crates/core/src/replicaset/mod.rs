//! A ManifestWorkReplicaSet as pure state: facts in, wanted actions and status out.
//!
//! ```text
//! set_template ─┐                         ┌─► take_actions(): create, patch, delete works
//! set_placement ┼─► ReplicaSet (indexes,  ┼─► status(): summary, conditions, phase, feedback
//! set_work ─────┤   counters, sums, one   └─► wake_at(): when time alone changes something
//! set_pause ────┤   Rollout a placement)
//! tick ─────────┘
//! ```
//!
//! Several placements may select one cluster, which then has a work of each. They hold the same
//! objects, so they change together: the first placement of the set that selects a cluster decides
//! when its turn is, and counts it in its concurrency and failures.
//!
//! One work event costs O(log) whatever the number of clusters: counters and sums are adjusted by
//! the difference that the work makes (contract C10). [`ReplicaSet::recount`] computes the same
//! numbers from scratch, for tests and for the periodic self-check.

mod accounting;
mod actions;
mod cluster_phase;
mod counts;
mod feedback_report;
mod hub_state;
mod inputs;
mod naming;
mod overlap;
mod problems;
mod progress;
mod revisions;
mod rollout_summary;
mod scheduling;
mod set_health;
mod state;
mod status_draft;
mod sums;
mod work_key;

pub use actions::WorkAction;
pub use cluster_phase::{ClusterStanding, Stand};
pub use feedback_report::{Report, ResourceKey, Value};
pub use hub_state::Hindrances;
pub use inputs::{
    Decision, Pause, PlacementFacts, PlacementRef, PlanError, Template, WorkFacts, is_paused,
};
pub use naming::{MAX_WORK_NAME, owner_label, placement_label, revision_name, work_name};
pub use problems::{MAX_TROUBLE_BYTES, Trouble, TroubleKind};
pub use progress::{Progress, progress_line};
pub use revisions::{
    DEFAULT_HISTORY_LIMIT, HistoryLimitError, Revision, RevisionWrite, Undo, UndoError, Wanted,
    history_limit, is_controlled_by, plan_revisions, revised_template, undo,
};
pub use set_health::{STALLED_AFTER, Standing};
pub use state::ReplicaSet;
pub use status_draft::{ConditionDraft, StatusDraft, SummaryDraft};
pub use sums::{FeedbackSums, ResourceSum, ValueSum};
pub use work_key::WorkKey;

#[cfg(test)]
mod consistency_tests;
#[cfg(test)]
mod rollout_tests;
#[cfg(test)]
mod tests;
