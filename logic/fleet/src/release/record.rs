//! The stored state of a set's releases.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Not;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::annotations::Failure;
use super::clusters::{History, Stored};
use super::former::Former;
use super::identity::{Pin, RevisionId};
use super::mark::{RELEASE_ANNOTATION, Seen};
use crate::blueprint::{ConfigDigests, Essentials, Shrinkage};

/// The most earlier releases in a record, besides those that a cluster or a stage needs. Each takes
/// about 150 bytes.
pub const MAX_LISTED: usize = 50;

/// Where a release stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum State {
    /// Clusters get it in their turn.
    Rolling,
    /// It has got through all stages.
    Complete,
    /// It has failed, or was aborted or undone.
    Failed,
    /// Another release has started while it was rolling. It is still judged.
    Replaced,
}

/// What a release undoes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Undo {
    /// The release that was current.
    pub from: u32,
    /// The release whose manifests it has.
    pub to: u32,
    /// Whether that one was complete, so that clusters get it as in a rollback.
    #[serde(default, rename = "return", skip_serializing_if = "Not::not")]
    pub is_return: bool,
}

#[allow(
    clippy::trivially_copy_pass_by_ref,
    reason = "serde passes a reference"
)]
pub(super) const fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// One attempt to bring a revision to all clusters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Release {
    /// Counts the releases of the set, from 1.
    pub number: u32,
    /// What it ships.
    pub revision: RevisionId,
    /// The same without restarts and without the values of Secrets.
    pub manifests: RevisionId,
    /// Where it stands.
    pub state: State,
    /// The stages that it has got through.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stages: BTreeSet<String>,
    /// When it was asked for. A hub that has lost later releases starts one that nobody has asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
    /// Whether it has failed, and its clusters go back.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub goes_back: bool,
    /// Why it has failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// Set if `muster rollout undo` has started it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<Undo>,
    /// The first of the unfinished releases of its revision, whose clusters it has taken over.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) since: u32,
    /// Its workloads and its data, for as long as the brake may compare a release with them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) essentials: Option<Essentials>,
}

impl Release {
    pub(super) const fn new(number: u32, revision: RevisionId, manifests: RevisionId) -> Self {
        Self {
            number,
            revision,
            manifests,
            state: State::Rolling,
            stages: BTreeSet::new(),
            time: None,
            goes_back: false,
            failure: None,
            undo: None,
            since: 0,
            essentials: None,
        }
    }

    /// Describes the last release of a revision, as far as the revision shows it.
    pub(super) fn of_stored(stored: &Stored) -> Self {
        let number = u32::try_from(stored.number).unwrap_or_default();
        Self {
            state: match (stored.has_succeeded, stored.has_failed) {
                (true, _) => State::Complete,
                (_, true) => State::Failed,
                _ => State::Replaced,
            },
            failure: stored.failure.as_deref().cloned(),
            ..Self::new(number, RevisionId::of(&stored.hash), stored.manifests)
        }
    }

    /// Returns whether a cluster with this pin got the release.
    pub fn covers(&self, pin: Pin) -> bool {
        pin.revision == self.revision
            && (pin.release == self.number
                || self.since > 0 && (self.since..self.number).contains(&pin.release.max(1)))
    }

    /// Returns whether it returns to a complete release, past gates and soaks.
    pub fn is_return(&self) -> bool {
        self.undo.is_some_and(|it| it.is_return)
    }

    /// Returns whether it has neither failed nor been complete.
    pub const fn is_open(&self) -> bool {
        matches!(self.state, State::Rolling | State::Replaced)
    }

    /// Returns whether every stage can rely on it.
    pub fn is_proven(&self) -> bool {
        self.state == State::Complete || self.is_open() && self.is_return()
    }

    pub(super) const fn pin(&self) -> Pin {
        Pin {
            revision: self.revision,
            release: self.number,
        }
    }
}

/// The releases of a set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Releases {
    /// The current release.
    #[serde(flatten)]
    pub current: Release,
    /// The earlier ones, oldest first. A record without this field has the [`Former`] form.
    #[serde(default)]
    pub(super) log: Option<Vec<Release>>,
    /// The highest number that a work has shown, if that is above the current one. The next release
    /// follows it, so that no number is used twice.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub(super) floor: u32,
    /// Whether the current one has the safe defaults.
    #[serde(default, rename = "safe", skip_serializing_if = "Not::not")]
    pub is_safe: bool,
    /// Whether another hub has started the current one. Until the next, a cluster moves only in its
    /// turn or in a rollback, so that the change of the hub moves none.
    #[serde(default, rename = "inherited", skip_serializing_if = "Not::not")]
    pub is_inherited: bool,
    /// Whether it is inherited only because it replaces a record that was lost. Its clusters are then
    /// judged as before the loss.
    #[serde(default, rename = "rebuilt", skip_serializing_if = "Not::not")]
    pub(super) is_rebuilt: bool,
    /// The manifests that have failed or were undone. They start no release until they are retried, or
    /// other manifests have come.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) barred: BTreeSet<RevisionId>,
    /// The revision of the spec, if the hub has marked that as failed. Removing the mark is a retry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub marked: Option<RevisionId>,
    /// If the clusters of the current one go back, the release that most of them get.
    #[serde(default, rename = "back", skip_serializing_if = "Option::is_none")]
    pub restored: Option<u32>,
    /// The configuration with which each workload has come, if that is known. Any other restarts it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configs: Option<ConfigDigests>,
    /// The stages that had no cluster when the last release was complete. They keep their stable releases.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) skipped: BTreeSet<String>,
    #[serde(flatten, skip_serializing)]
    pub(super) former: Former,
}

impl Releases {
    /// Reads the record of a set. An invalid one counts as absent.
    pub fn read(annotations: Option<&BTreeMap<String, String>>) -> Option<Self> {
        serde_json::from_str(annotations?.get(RELEASE_ANNOTATION)?).ok()
    }

    /// Returns whether it must be made again: its form is outdated, or the works know more, as after an
    /// old copy of the set was applied.
    pub fn is_behind(&self, seen: Seen, is_marked_as_failed: bool) -> bool {
        self.log.is_none() || self.lacks(seen, is_marked_as_failed)
    }

    /// Returns whether the works know more than the record.
    pub fn lacks(&self, seen: Seen, is_marked_as_failed: bool) -> bool {
        let is_last = self.floor <= self.current.number;
        seen > Seen {
            number: self.current.number.max(self.floor),
            has_ended: !is_last || self.current.state != State::Rolling || is_marked_as_failed,
        }
    }

    /// Returns the number that the next release gets.
    pub fn next_number(&self) -> u32 {
        self.current.number.max(self.floor).saturating_add(1)
    }

    /// Returns whether a hub with other rules has started the current release. That one has sent no
    /// cluster back alone from an unfinished release, and has judged no replaced one.
    pub(crate) const fn has_earlier_rules(&self) -> bool {
        self.is_inherited && !self.is_rebuilt
    }

    /// Returns all releases, newest first.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &Release> + Clone {
        let earlier = self.log.iter().flatten().rev();
        [&self.current].into_iter().chain(earlier)
    }

    pub(super) fn all_mut(&mut self) -> impl Iterator<Item = &mut Release> {
        let earlier = self.log.iter_mut().flatten().rev();
        [&mut self.current].into_iter().chain(earlier)
    }

    /// Looks a release up.
    pub fn get(&self, number: u32) -> Option<&Release> {
        self.all().find(|it| it.number == number)
    }

    /// Returns the releases whose revisions are stored, oldest first. A revision stands for its last
    /// release if the record has dropped that.
    pub fn listed(record: Option<&Self>, history: &History) -> Vec<Release> {
        let record = record.filter(|it| it.log.is_some());
        let is_kept = |it: &&Release| !history.lacks(it.revision) || it.state == State::Rolling;
        let recorded = record.into_iter().flat_map(Self::all).filter(is_kept);
        let mut all: Vec<_> = recorded.cloned().collect();
        for release in history.all().map(Release::of_stored) {
            let is_known = |it: &Release| it.revision == release.revision;
            if !all.iter().any(is_known) {
                all.push(release);
            }
        }
        all.sort_by_key(|it| it.number);
        all
    }

    /// Returns the release that a cluster with this pin got. Another hub may have written no number.
    pub fn release_of(&self, pin: Pin) -> Option<&Release> {
        let mut same = self.all().filter(|it| it.revision == pin.revision);
        (same.clone().find(|it| it.covers(pin))).or_else(|| same.next_back())
    }

    /// Like [`Self::release_of`], for users: of the releases that ship the same, it names the newest.
    pub fn shown_for(&self, pin: Pin) -> Option<&Release> {
        let counts = |it: &Release| it.state != State::Failed || it.number == self.current.number;
        let mut same = self.all().filter(|it| it.revision == pin.revision);
        same.find(|it| counts(it)).or_else(|| self.release_of(pin))
    }

    /// Returns the release that a cluster with this one, or with none, has yet to get.
    pub fn ahead_of(&self, own: Option<&Release>) -> Option<&Release> {
        let newest = self.all().find(|it| it.state != State::Failed)?;
        let is_older = |it: &Release| it.number < newest.number && it.revision != newest.revision;
        own.is_none_or(is_older).then_some(newest)
    }

    /// Returns the newest release that has got through a stage, and has not failed or been undone.
    pub fn stable(&self, stage: &str, history: &History) -> Option<&Release> {
        self.available(history)
            .find(|it| it.is_proven() || it.stages.contains(stage))
    }

    /// Returns the release that would be stable in a stage if the current one failed.
    pub fn way_back_of(&self, stage: &str, history: &History) -> Option<&Release> {
        let mut others = self
            .available(history)
            .filter(|it| it.number != self.current.number);
        others.find(|it| it.is_proven() || it.stages.contains(stage))
    }

    /// Returns the newest release that is stable in any stage.
    pub fn newest_stable(&self, history: &History) -> Option<&Release> {
        self.available(history)
            .find(|it| it.is_proven() || !it.stages.is_empty())
    }

    /// Returns the releases that have not failed, and whose revisions are not gone.
    ///
    /// If the newest proven one lacks its revision, no older one with values of Secrets replaces it,
    /// because those values may have been revoked.
    pub(super) fn available(&self, history: &History) -> impl Iterator<Item = &Release> {
        let is_current = move |it: &Release| it.revision == self.current.revision;
        let proven = self.all().find(|it| it.is_proven());
        let lost = proven.filter(|it| !is_current(it) && history.lacks(it.revision));
        let floor = lost.map_or(0, |it| it.number);
        self.all().filter(move |it| {
            let has_old_secrets = it.number < floor
                && (history.get(it.revision))
                    .is_some_and(|stored| stored.freshness.secrets().next().is_some());
            it.state != State::Failed
                && (is_current(it) || !history.lacks(it.revision) && !has_old_secrets)
        })
    }

    /// Returns the newest complete release.
    pub fn last_complete(&self) -> Option<&Release> {
        self.all().find(|it| it.state == State::Complete)
    }

    /// Returns the releases that a stage may fall back on.
    pub(super) fn needed(&self) -> impl Iterator<Item = &Release> {
        let oldest = self.last_complete().map_or(0, |it| it.number);
        let since = self.all().take_while(move |it| it.number >= oldest);
        let of_skipped = self.skipped.iter().filter_map(|stage| {
            self.all()
                .find(|it| it.state != State::Failed && it.stages.contains(stage))
        });
        let since = since.filter(|it| it.is_proven() || it.is_open() && !it.stages.is_empty());
        since.chain(of_skipped)
    }

    /// Returns the revisions that the record itself may send a cluster to.
    pub fn revisions(&self) -> impl Iterator<Item = RevisionId> {
        let all = self.needed().chain([&self.current]);
        all.map(|it| it.revision)
    }

    /// Returns whether a spec starts no release, because it has failed or was undone.
    pub fn bars(&self, revision: RevisionId, manifests: RevisionId) -> bool {
        self.current.revision == revision && self.current.state == State::Failed
            || self.barred.contains(&manifests)
            || self.barred.contains(&revision)
    }

    /// Returns the change from what the clusters run to a release with these essentials, if it meets
    /// the brake.
    pub fn shrinkage(&self, after: &Essentials) -> Option<Shrinkage> {
        let restored = self.needed().next().filter(|_| self.current.goes_back);
        let restored = restored.and_then(|it| it.essentials.as_ref());
        restored
            .or(self.current.essentials.as_ref())?
            .shrinkage(after)
    }

    /// Returns whether the record lacks what the brake compares a release of this revision with. The
    /// hub adds that as soon as the set asks for the current release.
    pub fn cannot_judge(&self, revision: RevisionId) -> bool {
        self.lacks_essentials() && self.current.revision != revision
    }

    /// Returns whether the brake needs the workloads and the data of the current release, and lacks them.
    pub(crate) const fn lacks_essentials(&self) -> bool {
        self.is_safe && self.current.essentials.is_none()
    }
}

/// The value of the annotation.
impl fmt::Display for Releases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}
