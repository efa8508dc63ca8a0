//! The stored state of a set's releases.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use super::identity::{Pin, RevisionId};
use super::mark::{RELEASE_ANNOTATION, Seen};
use crate::blueprint::{Essentials, Shrinkage};

/// Where a release stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum State {
    /// Clusters get it in their turn.
    Rolling,
    /// It has succeeded. That is final.
    Complete,
    /// It has failed or was aborted.
    Failed,
    /// Another release has started while it was rolling.
    Replaced,
}

/// One attempt to bring a revision to all clusters.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Release {
    /// Counts the releases of the set, from 1. The one that a hub before version 0.5 has started
    /// has 0.
    pub number: u32,
    /// What it ships.
    pub revision: RevisionId,
    /// Where it stands.
    pub state: State,
    /// The first of the unfinished releases of its revision, whose clusters it has taken over.
    pub(super) first: u32,
    /// Whether it has failed, and its clusters go back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub goes_back: bool,
    /// The revision to go back to, for the works that a hub before version 0.5 has written.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) earlier: Option<RevisionId>,
}

impl Release {
    /// Returns whether a cluster with this pin got the release.
    pub fn covers(&self, pin: Pin) -> bool {
        pin.revision == self.revision && pin.release >= self.first
    }
}

/// The newest release that is complete.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Complete {
    #[serde(flatten)]
    pub(super) pin: Pin,
    pub(super) manifests: RevisionId,
    /// If it had gates, the number of waves that they have let through.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) waves: Option<usize>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) essentials: Option<Essentials>,
}

/// The current release of a set, and what is left of the earlier ones.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Releases {
    /// The current release.
    #[serde(flatten)]
    pub current: Release,
    /// Its revision without restarts and without the values of referenced Secrets.
    pub(super) manifests: RevisionId,
    /// Whether it has the safe defaults.
    #[serde(default, rename = "safe", skip_serializing_if = "std::ops::Not::not")]
    pub is_safe: bool,
    /// Its workloads and its data, if those are known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) essentials: Option<Essentials>,
    /// If its clusters go back, the revision that most clusters run afterwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<RevisionId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) complete: Option<Complete>,
    /// The failed and replaced releases that still matter to a cluster, oldest first. Any other
    /// earlier release is complete.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) unfinished: Vec<Release>,
}

impl Releases {
    /// Reads the record of a set. An invalid one counts as absent.
    pub fn read(annotations: Option<&BTreeMap<String, String>>) -> Option<Self> {
        serde_json::from_str(annotations?.get(RELEASE_ANNOTATION)?).ok()
    }

    /// Returns whether the works know more than the record, as after an old copy of the set was applied.
    pub fn is_behind(&self, seen: Seen, is_marked_as_failed: bool) -> bool {
        seen > Seen {
            number: self.current.number,
            has_ended: self.current.state != State::Rolling || is_marked_as_failed,
        }
    }

    /// Returns the release that a cluster with this pin got, unless that is an earlier complete one.
    pub fn release_of(&self, pin: Pin) -> Option<&Release> {
        let mut all = [&self.current].into_iter().chain(&self.unfinished);
        all.find(|it| it.covers(pin))
    }

    /// Returns the state of the release that a cluster with this pin got.
    pub fn state_of(&self, pin: Pin) -> State {
        self.release_of(pin).map_or(State::Complete, |it| it.state)
    }

    /// Returns the revision of the newest complete release.
    pub fn last_complete(&self) -> Option<RevisionId> {
        self.complete.as_ref().map(|it| it.pin.revision)
    }

    /// Returns the change from what the clusters run to a release with these essentials, if it meets
    /// the brake.
    pub fn shrinkage(&self, after: &Essentials) -> Option<Shrinkage> {
        let restored = self.complete.as_ref().filter(|_| self.current.goes_back);
        let restored = restored.and_then(|it| it.essentials.as_ref());
        restored.or(self.essentials.as_ref())?.shrinkage(after)
    }

    /// Returns whether the record lacks what the brake compares a release of this revision with. The
    /// hub adds that as soon as the set asks for the current release.
    pub fn cannot_judge(&self, revision: RevisionId) -> bool {
        self.is_safe && self.essentials.is_none() && self.current.revision != revision
    }

    /// Returns whether a release of this revision has failed, and it is not the last complete one.
    pub fn has_failed(&self, revision: RevisionId) -> bool {
        let mut all = [&self.current].into_iter().chain(&self.unfinished);
        all.any(|it| it.revision == revision && it.state == State::Failed)
            && self.last_complete() != Some(revision)
    }

    /// Returns the revisions that the record itself may send a cluster to.
    pub fn revisions(&self) -> impl Iterator<Item = RevisionId> {
        let all = [&self.current].into_iter().chain(&self.unfinished);
        all.filter_map(|it| it.earlier).chain(self.last_complete())
    }
}

/// The value of the annotation.
impl fmt::Display for Releases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}
