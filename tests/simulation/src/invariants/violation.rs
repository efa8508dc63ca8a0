//! The list of invariants. The ids in parentheses are those of `docs/contracts.md`.

use std::fmt;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Invariant {
    /// The hub keeps what it has acknowledged, and the clusters get exactly that (C2, C6).
    NothingIsLost = 1,
    /// No object of a work is created once the work is gone (C2).
    NothingComesBack = 2,
    /// An object is only deleted if the hub has stopped asking for it.
    NothingIsDeletedUnasked = 3,
    /// An object never returns to an older version of its work (C3).
    SpecsMoveForward = 4,
    /// A status never returns to an older generation or feedback value (C3).
    StatusesMoveForward = 5,
    /// A status only claims what has happened in the cluster.
    StatusesAreTrue = 6,
    /// The hub ends up with the latest state of each cluster (C1).
    StatusesArrive = 7,
    /// A rollout has at most `maxConcurrency` clusters in progress, and none start while paused.
    RolloutsKeepTheirLimits = 8,
    /// An agent has at most `watch.max_watches` requests for a watch open (C4).
    WatchesAreCapped = 9,
    /// Deletions and rollouts end or say why not, and processes become ready (C11).
    WaitsEndOrSayWhy = 10,
    /// An object that one work contains has that one owner.
    ObjectsHaveOneOwner = 11,
    /// The summary and the feedback of a set equal a recount of its works.
    SumsEqualARecount = 12,
    /// No status, event or log line contains the data of a Secret.
    SecretsStayInside = 13,
    /// The conditions of an object agree with each other, its phase and its counts.
    ConditionsAgree = 14,
    /// A sink gets the changes of an object in order, and ends up with its latest state (C7).
    SinksFollow = 15,
    /// A settled fleet writes nothing (C5).
    SettledMeansQuiet = 16,
    /// Nothing panics, even if a supervisor would restart it.
    NothingPanics = 17,
    /// An object on a cluster loses its UID only for a cause that the user's actions justify.
    DeletionsHaveACause = 18,
    /// After a rollback, every selected cluster has a template that works.
    RollbacksArrive = 19,
}

#[derive(Debug)]
pub(crate) struct Violation(pub(super) Invariant, pub(super) String);

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "I{} {:?}: {}", self.0 as u8, self.0, self.1)
    }
}

impl std::error::Error for Violation {}

pub(super) type Checked = Result<(), Violation>;

/// Returns a violation of the named invariant unless the condition holds.
macro_rules! require {
    ($invariant:ident, $condition:expr, $($text:tt)+) => {
        let holds: bool = $condition;
        if !holds {
            let invariant = $crate::invariants::violation::Invariant::$invariant;
            return Err($crate::invariants::violation::Violation(invariant, format!($($text)+)));
        }
    };
}
pub(super) use require;
