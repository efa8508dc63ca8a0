//! Observations, and the rules for ordering and comparing them.

use std::fmt;
use std::ops::BitOrAssign;
use std::sync::Arc;

use muster_work::feedback::Feedback;
use tokio::time::Instant;

use crate::object::WatchedObject;

/// Hashes of the parts of an object that matter to a subscriber.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint {
    /// The values that the subscriber reports.
    pub reported: u64,
    /// The fields those values come from. While it is unchanged, a filter can skip evaluation.
    pub inputs: u64,
    /// Everything except the status and bookkeeping fields.
    pub content: u64,
}

impl Fingerprint {
    /// Returns what changed since `previous`.
    pub const fn change_since(self, previous: Self) -> Change {
        Change {
            reportable: self.reported != previous.reported,
            drifted: self.content != previous.content,
        }
    }
}

/// Defines which changes of an object are relevant. Immutable; runs on the informer's worker.
pub trait ObjectFilter: Send + Sync + fmt::Debug {
    /// Returns the fingerprint of `object`, and its feedback if that had to be evaluated.
    fn fingerprint(
        &self,
        object: &WatchedObject,
        previous: Option<Fingerprint>,
    ) -> (Fingerprint, Option<Feedback>);
}

/// How two states of an object differ.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Change {
    /// The reported values may have changed.
    pub reportable: bool,
    /// The object may no longer match its manifest.
    pub drifted: bool,
}

impl Change {
    /// Returns whether the subscriber needs to act.
    pub const fn is_relevant(self) -> bool {
        self.reportable || self.drifted
    }
}

impl BitOrAssign for Change {
    fn bitor_assign(&mut self, other: Self) {
        self.reportable |= other.reportable;
        self.drifted |= other.drifted;
    }
}

/// Whether an object exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectState {
    /// It exists.
    Present(Fingerprint),
    /// It was deleted.
    Deleted,
    /// It was missing from a list. The list may predate its creation.
    Absent,
}

/// A state of an object that passed an informer's filter.
#[derive(Debug, Clone)]
pub struct Observation {
    /// The resource version, or 0 if unknown.
    pub version: u64,
    /// The state.
    pub state: ObjectState,
    /// The object, if it is present.
    pub object: Option<Arc<WatchedObject>>,
    /// Its feedback, if the filter evaluated it.
    pub feedback: Option<Feedback>,
    /// The changes among the states that were coalesced into this one. Only the subscriber knows
    /// the state before those, so it adds the result of [`LastSeen::advance`].
    pub change: Change,
    /// When the oldest of the coalesced states arrived.
    pub since: Instant,
    /// Whether the cluster was restored from a backup, so that higher versions no longer count.
    pub is_restored: bool,
}

impl Observation {
    pub(crate) fn new(version: u64, state: ObjectState) -> Self {
        Self {
            version,
            state,
            object: None,
            feedback: None,
            change: Change::default(),
            since: Instant::now(),
            is_restored: false,
        }
    }

    /// Replaces this observation with `next`, unless that is stale. A change that `next` reverts
    /// still counts, because the subscriber may have read the object in between.
    pub fn coalesce(&mut self, mut next: Self) {
        let mut last = LastSeen {
            version: if next.is_restored { 0 } else { self.version },
            state: Some(self.state),
        };
        if let Some(change) = last.advance(next.version, next.state) {
            next.version = last.version;
            next.change |= change;
            next.change |= self.change;
            next.is_restored |= self.is_restored;
            next.since = next.since.min(self.since);
            *self = next;
        }
    }
}

/// The newest known state of an object.
///
/// An informer keeps one per subscription to drop irrelevant events. The subscriber keeps its own
/// to drop the late and repeated states that overlapping informers deliver.
#[derive(Debug, Default, Clone, Copy)]
pub struct LastSeen {
    version: u64,
    state: Option<ObjectState>,
}

impl LastSeen {
    /// Returns the resource version, or 0 before the first state.
    pub const fn version(&self) -> u64 {
        self.version
    }

    /// Returns the fingerprint if the object is present.
    pub const fn fingerprint(&self) -> Option<Fingerprint> {
        match self.state {
            Some(ObjectState::Present(fingerprint)) => Some(fingerprint),
            _ => None,
        }
    }

    pub(crate) fn is_stale(&self, version: u64) -> bool {
        // A repeated version corrects an outdated list that lacked the object.
        let repeated = version == self.version && self.state != Some(ObjectState::Absent);
        version != 0 && (version < self.version || repeated)
    }

    /// Moves to a new state and returns the change. Returns `None` for a late or repeated state.
    pub fn advance(&mut self, version: u64, state: ObjectState) -> Option<Change> {
        use ObjectState::{Absent, Deleted, Present};
        let change = match (self.state, state) {
            (Some(Absent | Deleted), Absent) => return None,
            // The list may be outdated, so the subscriber must read the object before reporting.
            (_, Absent) => Change {
                reportable: false,
                drifted: true,
            },
            _ if self.is_stale(version) => return None,
            (Some(Present(previous)), Present(current)) => current.change_since(previous),
            (Some(Deleted), Deleted) => Change::default(),
            _ => Change {
                reportable: true,
                drifted: true,
            },
        };
        self.version = self.version.max(version);
        self.state = Some(state);
        Some(change)
    }
}

#[cfg(test)]
mod tests {
    use super::ObjectState::{Absent, Deleted};
    use super::*;

    fn present(reported: u64, content: u64) -> ObjectState {
        ObjectState::Present(Fingerprint {
            reported,
            inputs: 0,
            content,
        })
    }

    #[test]
    fn each_state_is_compared_with_the_newest_one() {
        let mut last = LastSeen::default();
        for (version, state, expected) in [
            (10, present(1, 1), Some((true, true))),
            (9, present(2, 1), None),
            (10, present(2, 1), None),
            (8, Deleted, None),
            (11, present(1, 1), Some((false, false))),
            (12, present(2, 1), Some((true, false))),
            (13, present(2, 2), Some((false, true))),
            (0, Absent, Some((false, true))),
            (0, Absent, None),
            (13, present(2, 2), Some((true, true))),
            (14, Deleted, Some((true, true))),
            (0, Absent, None),
            (13, present(2, 2), None),
        ] {
            let change = last.advance(version, state);
            let change = change.map(|change| (change.reportable, change.drifted));
            assert_eq!(change, expected, "{version} {state:?}");
        }
    }

    #[test]
    fn coalescing_keeps_a_reverted_change_and_ignores_late_states() {
        let mut queued = Observation::new(11, present(2, 1));
        queued.coalesce(Observation::new(12, present(1, 1)));
        queued.coalesce(Observation::new(10, present(3, 3)));
        assert_eq!((queued.version, queued.state), (12, present(1, 1)));
        assert!(queued.change.reportable && !queued.change.drifted);
    }
}
