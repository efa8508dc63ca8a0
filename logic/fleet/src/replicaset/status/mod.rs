//! The status of a set, and what its readers make of it.

pub(super) mod builder;
pub(super) mod cluster_phase;
pub(super) mod compute;
pub(super) mod counts;
pub(super) mod draft;
pub(super) mod feedback_report;
pub(super) mod holds;
pub(super) mod milestones;
pub(super) mod outdated;
pub(super) mod overlap;
pub(super) mod phrases;
pub(super) mod problems;
pub(super) mod progress;
pub(super) mod rollout_summary;
pub(super) mod running;
pub(super) mod set_health;
pub(super) mod settled;
pub(super) mod states;
pub(super) mod sums;
pub(super) mod unknown;
pub(super) mod verdict;
pub(super) mod view;
pub(super) mod wording;
