//! What a release needs to know of the clusters and of the stored revisions.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_api::replicaset::Wave;

use super::annotations::{Cause, Failure};
use super::identity::{Pin, RevisionId};
use super::mark::{Mark, Seen};

/// How a cluster does with the revision in its work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// It has been healthy for `minSuccessTime`.
    Succeeded,
    /// It is not that far, and its deadline has not passed.
    Pending,
    /// It has failed, or missed its deadline.
    Failing,
}

/// What a cluster has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Position {
    /// The revision in its work.
    pub revision: RevisionId,
    /// The mark of its work.
    pub mark: Mark,
    /// How it does with that revision.
    pub health: Health,
    /// Whether its agent has reported anything about that revision.
    pub has_started: bool,
    /// Whether it has yet to succeed with that revision, although the release may be complete.
    pub is_late: bool,
    /// Whether its agent is offline.
    pub is_offline: bool,
}

impl Position {
    /// Returns its revision with the release that has brought that.
    pub const fn pin(&self) -> Pin {
        Pin {
            revision: self.revision,
            release: self.mark.release,
        }
    }
}

/// A revision that the hub has stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stored {
    /// Its number.
    pub number: i64,
    /// Its hash.
    pub hash: [u8; 32],
    /// How many works follow its first one.
    pub parts: usize,
    /// Whether it is marked as succeeded.
    pub has_succeeded: bool,
    /// Whether it is marked as failed.
    pub has_failed: bool,
    /// Why.
    pub failure: Option<Arc<Failure>>,
}

/// The stored revisions of a set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum History {
    /// The hub has yet to list them.
    #[default]
    Pending,
    /// It has tried, and has never succeeded.
    Unreadable,
    /// The last list.
    Known(BTreeMap<RevisionId, Stored>),
}

impl History {
    /// Looks a revision up.
    pub fn get(&self, revision: RevisionId) -> Option<&Stored> {
        match self {
            Self::Known(all) => all.get(&revision),
            Self::Pending | Self::Unreadable => None,
        }
    }

    /// Returns whether a revision is known to be gone.
    pub fn lacks(&self, revision: RevisionId) -> bool {
        matches!(self, Self::Known(all) if !all.contains_key(&revision))
    }
}

/// How a rollout has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RolloutResult {
    /// Every cluster that it waits for has a result, and the set accepts those.
    Complete {
        /// If it has gates, the number of waves that they have let through.
        waves: Option<usize>,
    },
    /// It cannot go on.
    Failed {
        /// Why.
        cause: Cause,
        /// Where it stood.
        waves: Vec<Wave>,
    },
}

/// The clusters of a set, as far as a change of its releases depends on them.
pub trait Clusters {
    /// Returns what each cluster with a work has. It is only called when a release starts or fails.
    fn positions(&self) -> Vec<Position>;

    /// Returns the newest release that a work has known of.
    fn seen(&self) -> Seen;

    /// Returns whether every selected cluster has this revision.
    fn all_have(&self, revision: RevisionId) -> bool;

    /// Returns the stored revisions.
    fn history(&self) -> &History;

    /// Returns how the rollout of the current release has ended, if it has.
    fn result(&mut self) -> Option<RolloutResult>;
}
