//! A ManifestWorkReplicaSet as a pure state machine that produces actions and a status.
//!
//! The [controller](crate::controller) feeds it. It keeps indexes, counters, sums and one rollout for
//! each placement.
//!
//! A cluster selected by several placements gets one work from each. These works hold the same
//! objects, so they are updated together. The first placement that selects the cluster schedules it
//! and counts it toward its concurrency and failure limits.
//!
//! A work event costs O(log clusters), because counters and sums are updated incrementally
//! (contract C10). [`ReplicaSet::recount`] computes them from scratch, for tests and the periodic
//! self-check.

mod accounting;
mod barred;
mod config;
mod defaults;
mod delivery;
mod dependencies;
mod growth;
mod history;
mod hub_state;
mod inputs;
mod naming;
mod parts;
mod policy;
mod removal;
mod state;
mod status;
mod takeover;
mod work_key;

pub use config::{ConfigError, SetConfig, depends_on, manifests_hash, revision_hash, written_hash};
pub use defaults::{Choices, Defaults, TARGET_NAMESPACE_ANNOTATION};
pub(crate) use delivery::actions::WorkAction;
pub(crate) use delivery::targets::Delivery;
pub use dependencies::{
    Dependencies, MAX_DEPENDENCIES, Neighbour, Presence, Successor, find_cycle, qualified,
};
pub(crate) use growth::Lack;
pub use history::concealed::{WrongSecret, conceal, reveal};
pub use history::revisions::{
    DEFAULT_HISTORY_LIMIT, DesiredHistory, HistoryLimitError, Outcome, Revision, RevisionWrite,
    created, history, history_limit, is_concealed, is_controlled_by, masked_spec, note_created,
    plan_revisions, stored_template, stored_variations, unused_parts, used_secrets,
};
pub use history::snapshots::{Pins, is_snapshot, snapshot};
pub use hub_state::HubState;
pub use inputs::{
    Decision, DeclaredGroup, Inputs, Pause, PlacementFacts, PlacementRef, PlanError, Template,
    WorkFacts, is_paused,
};
pub use naming::{
    MAX_WORK_NAME, NameTooLong, check_part_names, owner_label, placement_label, revision_name,
    work_name,
};
pub use policy::Policy;
pub use removal::consent::{
    Change, ConsentTooLarge, Listed, RemovalOrder, SetConsent, UNCONFIRMED_ANNOTATION,
};
pub use removal::former::{FORMER_PLACEMENTS_ANNOTATION, former_placements};
pub use removal::handover::Departing;
pub use removal::peaks::Peaks;
pub use removal::rules::{RemovalCause, RemovalRules};
pub use state::ReplicaSet;
pub use status::cluster_phase::{ClusterPhase, ClusterStatus};
pub use status::draft::{ConditionDraft, StatusDraft, SummaryDraft};
pub use status::feedback_report::{Report, ResourceKey, Value};
pub use status::holds::{HELD_SINCE_ANNOTATION, Holds, held_since};
pub use status::milestones::{Milestone, Milestones};
pub(crate) use status::phrases::OFFLINE_SINCE;
pub use status::problems::{MAX_PROBLEM_BYTES, ProblemKind, WorkProblem};
pub use status::progress::blockers_of;
pub use status::progress::{
    Progress, deferred_clusters, failure_of, is_stopped, is_under_way, pending_removal,
    progress_line, progress_text,
};
pub use status::running::what_runs;
pub use status::set_health::{STALLED_AFTER, SetHealth};
pub use status::states::{ClusterState, SetState};
pub use status::sums::{FeedbackSums, ResourceSum, ValueSum};
pub use status::verdict::Verdict;
pub use status::view::{ClusterView, Offer, ReleaseView, StageView, View, Wait};
pub(crate) use status::wording::clusters;
pub use takeover::{TAKE_OVER_OF_ANNOTATION, takeover_scope};
pub use work_key::WorkKey;

#[cfg(test)]
pub(crate) mod tests;
