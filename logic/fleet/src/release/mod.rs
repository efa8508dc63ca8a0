//! The releases of a set, and the revision that each cluster should have.
//!
//! 1. A release has a number and a stored state. [`Releases`] is that record, and [`next_change`]
//!    is the only function that changes it.
//! 2. A failure moves only the clusters that got the release, each to its own earlier revision.
//!    The [`Mark`] of a work remembers that revision.
//! 3. No cluster gets a revision that has not passed the gates before its group.
//!    [`Releases::target`] is the only function that chooses a revision, and it chooses the
//!    release only for a cluster whose turn has come.
//! 4. No evidence is not success. The [gates](crate::rollout::PlacedGates) decide that.
//! 5. There is one [verdict](crate::replicaset::Verdict).
//!
//! The hub acts only on what is stored. It stores a change, waits until its watch shows that, and
//! only then writes works.

mod adoption;
mod annotations;
mod change;
mod clusters;
mod identity;
mod mark;
mod provenance;
mod record;
mod target;
mod transition;

pub use annotations::{
    Approval, Cause, Failure, approved_groups, approved_removal, are_windows_approved,
    is_shrinkage_approved, retried, shrinkage_approval, undo_mark, undone_to, windows_approval,
};
pub use change::{Change, Request};
pub use clusters::{Clusters, Health, History, Position, RolloutResult, Stored};
pub use identity::{Pin, RevisionId};
pub use mark::{Mark, RELEASE_ANNOTATION, Seen};
pub use provenance::{MAX_MESSAGE_BYTES, OUTDATED_ANNOTATION, PROVENANCE_ANNOTATION, Provenance};
pub use record::{Release, Releases, State};
pub use target::{Cluster, Move, Target};
pub use transition::next_change;
