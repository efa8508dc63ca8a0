//! What a release needs to know of the clusters and of the stored revisions.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_api::replicaset::Wave;

use super::annotations::{Cause, Failure};
use super::identity::{Pin, RevisionId};
use super::mark::Mark;
use crate::blueprint::Freshness;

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
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct Position {
    /// The revision in its work.
    pub revision: RevisionId,
    /// The mark of its work.
    pub mark: Mark,
    /// How it does with that revision.
    pub health: Health,
    /// Whether its agent has reported anything about that revision, now or before a rollback.
    pub has_started: bool,
    /// Whether it has yet to succeed with that revision, although the release may be complete.
    pub is_late: bool,
    /// Whether its agent is offline.
    pub is_offline: bool,
    /// Whether it has gone back to that revision.
    pub is_rollback: bool,
    /// Whether its work was rendered with other values than it has now.
    pub has_old_values: bool,
    /// The revision from which it has gone back alone, until a user retries that.
    pub given_up: Option<RevisionId>,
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
    /// The number of its last release.
    pub number: i64,
    /// Its hash.
    pub hash: [u8; 32],
    /// Its identifier without restarts and without the values of Secrets.
    pub manifests: RevisionId,
    /// Whether clusters may get different specs.
    pub varies: bool,
    /// Its restart and its values of Secrets.
    pub freshness: Freshness,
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

    /// Returns the revisions that are known.
    pub fn all(&self) -> impl Iterator<Item = &Stored> {
        let known = match self {
            Self::Known(all) => Some(all),
            Self::Pending | Self::Unreadable => None,
        };
        known.into_iter().flat_map(BTreeMap::values)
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
        /// The stages that have clusters.
        stages: Vec<String>,
        /// The named stages that have none.
        skipped: Vec<String>,
    },
    /// It cannot go on.
    Failed {
        /// Why.
        cause: Cause,
        /// Where it stood.
        waves: Vec<Wave>,
    },
}

/// What has become of a replaced release.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Review {
    /// Too many of the clusters on their way to it have failed.
    Failed(Cause),
    /// It has got through further stages.
    Passed {
        /// Those.
        stages: Vec<String>,
        /// Whether no stage is left.
        is_complete: bool,
    },
}
