//! The releases of a set, and the one that each cluster should have.
//!
//! 1. A release keeps its number. [`Releases`] is that record, and [`next_change`] is the only
//!    function that changes it.
//! 2. Each stage has a [stable](Releases::stable) release, which only success moves forward.
//! 3. A cluster gets the current release in its turn, and otherwise the stable one of its stage.
//!    [`Releases::target`] is the only function that chooses.
//! 4. A release is judged for as long as a cluster is on its way to it.
//! 5. Going back needs no permission.
//! 6. No evidence is not success. The [gates](crate::rollout::PlacedGates) decide that.
//! 7. An approval names what it approves. [`Steering`] says what a user can do.
//!
//! The hub acts only on what is stored. It stores a change, waits until its watch shows that, and
//! only then writes works.

mod adoption;
mod annotations;
mod change;
mod clusters;
mod former;
mod identity;
mod judging;
mod mark;
mod provenance;
mod record;
mod steering;
mod target;
mod transition;

pub use annotations::{
    Approval, Cause, Failure, UndoOrder, approved_groups, approved_removal, are_windows_approved,
    is_shrinkage_approved, retried, shrinkage_approval, windows_approval,
};
pub use change::{Change, Request, Spec};
pub use clusters::{Health, History, Position, Review, RolloutResult, Stored};
pub use identity::{Pin, RevisionId};
pub use judging::Clusters;
pub use mark::{Mark, RELEASE_ANNOTATION, Seen};
pub use provenance::{MAX_MESSAGE_BYTES, OUTDATED_ANNOTATION, PROVENANCE_ANNOTATION, Provenance};
pub use record::{MAX_LISTED, Release, Releases, State, Undo};
pub use steering::{Cancellation, Refusal, Steering, UndoFacts, Way};
pub use target::{Cluster, Move, Target};
pub use transition::next_change;
