//! Decides every deletion of a work of a set.
//!
//! ```text
//! no placement selects the cluster ─► settles ─┬────────────────────────────────┬─► released
//!                                              └─► many clusters: delay, or an ─┘
//!                                                  approval
//! ```
//!
//! "Many" includes the clusters that the set has lost in the last hour. A protected set that would
//! keep none of its clusters always needs the approval, and so does a selection that a command has
//! narrowed without a yes. A set on one cluster moves without one, once a new cluster has succeeded.
//!
//! While a placement is missing or undecided, nothing settles. A cluster that is selected again
//! leaves this process at any step.
//!
//! Differs from upstream, which deletes a work as soon as its cluster is in no decision.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use muster_api::ClusterName;
use muster_api::constants as names;
use muster_contract::reasons::{REASON_PART_REMOVED, REASON_WORK_REPLACED};

use super::peaks::Peaks;
use crate::rollout::saturating_add;

/// A placement whose count is ahead of its decisions may be half written, so it settles this many
/// times as long. It must settle at all, because people edit decisions without the count.
const INCONSISTENT_FACTOR: u32 = 4;
/// In a fleet where some cluster is deselected all the time, removals go on after this many
/// settling times.
const MAX_SETTLING_FACTOR: u32 = 12;
/// A removal from this many clusters may be the start of a mass removal, from a slow loop or through
/// a slow API server.
const LARGE_REMOVAL: usize = 10;
/// A large removal settles this many times as long.
const LARGE_FACTOR: u32 = 12;

/// Why a work is deleted. There is no other cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RemovalCause {
    /// Someone deleted the set.
    SetDeleted,
    /// Someone deleted the set's namespace.
    NamespaceDeleted,
    /// Someone deleted the CRD of the sets.
    DefinitionDeleted,
    /// No placement of the set selects the cluster anymore.
    ClusterDeselected,
    /// Another work of the set has taken over its objects.
    WorkReplaced,
    /// The template has fewer parts, and the remaining ones have succeeded.
    PartRemoved,
}

impl RemovalCause {
    /// Returns the reason of its Event, which is also the value of its metric label.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::SetDeleted => names::REASON_SET_DELETED,
            Self::NamespaceDeleted => names::REASON_NAMESPACE_DELETED,
            Self::DefinitionDeleted => "DefinitionDeleted",
            Self::ClusterDeselected => names::REASON_CLUSTER_DESELECTED,
            Self::WorkReplaced => REASON_WORK_REPLACED,
            Self::PartRemoved => REASON_PART_REMOVED,
        }
    }
}

/// How long removals wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemovalRules {
    /// How long no further cluster must have been deselected.
    pub settle: Duration,
    /// A mass removal affects at least this many clusters,
    pub min_clusters: u32,
    /// and more than this share of the set's clusters.
    pub percent: u32,
    /// How long a mass removal waits.
    pub delay: Duration,
    /// Whether only an approval ends that wait.
    pub needs_approval: bool,
}

impl Default for RemovalRules {
    fn default() -> Self {
        Self {
            settle: Duration::from_secs(5),
            min_clusters: 3,
            percent: 50,
            delay: Duration::from_secs(600),
            needs_approval: false,
        }
    }
}

impl RemovalRules {
    /// Nothing waits.
    pub const IMMEDIATE: Self = Self {
        settle: Duration::ZERO,
        min_clusters: 0,
        percent: 100,
        delay: Duration::ZERO,
        needs_approval: false,
    };

    /// Returns whether any removal has to wait.
    pub(crate) const fn has_brake(&self) -> bool {
        self.percent < 100
    }

    /// Returns whether a removal from `clusters` of a set's `out_of` clusters has to wait.
    pub const fn is_mass_removal(&self, clusters: usize, out_of: usize) -> bool {
        clusters >= self.min_clusters as usize
            && self.has_brake()
            && clusters.saturating_mul(100) > out_of.saturating_mul(self.percent as usize)
    }
}

/// How far the placements of a set can be trusted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Selection {
    /// A placement is missing or undecided, and might select any cluster.
    Unknown,
    /// A placement counts more clusters than its decisions name.
    Inconsistent,
    Known,
}

/// What speaks for deleting a work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Finding {
    /// No placement selects its cluster, or the set is being deleted.
    Unwanted,
    /// The cluster has other works of the set.
    Duplicate { are_others_applied: bool },
    /// It holds a part that the template does not have.
    SurplusPart { have_others_succeeded: bool },
}

/// Why a cluster with a live work is not wanted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Departure {
    /// Its placement no longer selects it, or the set is being deleted.
    Deselected,
    /// The set has another placement now.
    Replaced,
}

/// What a set has to lose by a removal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stakes {
    /// It has neither workloads nor data, and no brake of its own.
    Configuration,
    /// Anything else.
    Application,
}

/// A mass removal that is waiting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PendingRemoval<'a> {
    pub(crate) cause: RemovalCause,
    pub(crate) clusters: usize,
    pub(crate) out_of: usize,
    /// How many more clusters the set has had within the last hour.
    pub(crate) lost: usize,
    pub(crate) first: &'a str,
    /// Whether the success of a new cluster ends the wait.
    pub(crate) is_move: bool,
    /// `None` if no time ends the wait.
    pub(crate) until: Option<Timestamp>,
}

/// The clusters that a set is leaving.
#[derive(Debug, Clone)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Removal {
    pub(crate) rules: RemovalRules,
    /// A mass removal that was announced up to this time is approved.
    pub(crate) approved: Option<Timestamp>,
    /// When the waiting mass removal was announced.
    pub(crate) announced: Option<Timestamp>,
    /// Why the whole set is being deleted, if it is.
    pub(crate) deletion: Option<RemovalCause>,
    /// Whether an earlier hub has announced that the removal waits for an approval.
    pub(crate) was_awaiting_approval: bool,
    pub(crate) is_protected: bool,
    pub(crate) stakes: Stakes,
    /// Whether a selected cluster has succeeded. It is only known during a [move](Self::is_move).
    pub(crate) has_arrived: bool,
    /// Whether nobody has agreed to the removals of the last change of placements.
    is_unconfirmed: bool,
    /// The number of clusters that the set wants to be in.
    pub(crate) wanted: usize,
    pub(crate) peaks: Peaks,
    /// The clusters that have a work and are not wanted, and since when.
    leaving: BTreeMap<ClusterName, Timestamp>,
    /// Those of them that are [`Departure::Replaced`].
    replaced: BTreeSet<ClusterName>,
    /// The clusters that have joined `leaving` since the last review. The next review sets their time.
    unreviewed: Vec<ClusterName>,
    /// The clusters whose works may be deleted.
    released: BTreeSet<ClusterName>,
    /// When the first and the latest cluster joined `leaving`.
    span: Option<(Timestamp, Timestamp)>,
    /// The number of the set's clusters when the first joined `leaving`. A later count would mislead,
    /// because a wrong selector can add as many clusters as it drops.
    out_of: Option<usize>,
    /// How many more clusters than `out_of` the set has had within the last hour.
    lost: usize,
    /// When the next review is due.
    due: Option<Timestamp>,
}

impl Removal {
    pub(crate) const fn new() -> Self {
        Self {
            rules: RemovalRules::IMMEDIATE,
            approved: None,
            announced: None,
            deletion: None,
            was_awaiting_approval: false,
            is_protected: false,
            stakes: Stakes::Application,
            has_arrived: false,
            is_unconfirmed: false,
            replaced: BTreeSet::new(),
            wanted: 0,
            peaks: Peaks::NONE,
            leaving: BTreeMap::new(),
            unreviewed: Vec::new(),
            released: BTreeSet::new(),
            span: None,
            out_of: None,
            lost: 0,
            due: None,
        }
    }

    /// Returns the cause for deleting a work now, or `None` if it stays. `is_needed` says that
    /// another set needs this one in the cluster.
    pub(crate) fn decide(
        &self,
        cluster: &str,
        finding: Finding,
        is_needed: bool,
    ) -> Option<RemovalCause> {
        match finding {
            Finding::Unwanted => {
                (self.released.contains(cluster) && !is_needed).then_some(self.cause())
            }
            Finding::Duplicate { are_others_applied } => {
                are_others_applied.then_some(RemovalCause::WorkReplaced)
            }
            Finding::SurplusPart {
                have_others_succeeded,
            } => have_others_succeeded.then_some(RemovalCause::PartRemoved),
        }
    }

    /// Records why the set is deleted, and returns whether that has changed. Clusters that were
    /// released for an earlier cause of deletion wait again.
    pub(crate) fn set_deletion(&mut self, cause: Option<RemovalCause>) -> bool {
        let before = std::mem::replace(&mut self.deletion, cause);
        if before.is_some() && before != cause {
            self.released.clear();
        }
        before != cause
    }

    fn cause(&self) -> RemovalCause {
        self.deletion.unwrap_or(RemovalCause::ClusterDeselected)
    }

    /// Records whether a cluster has a live work that is not wanted, and why.
    pub(crate) fn observe(&mut self, cluster: &ClusterName, departure: Option<Departure>) {
        if departure.is_none() {
            self.leaving.remove(cluster);
            self.released.remove(cluster);
        } else if !self.released.contains(cluster) && !self.leaving.contains_key(cluster) {
            self.leaving.insert(cluster.clone(), Timestamp::MAX);
            self.unreviewed.push(cluster.clone());
        }
        if departure == Some(Departure::Replaced) && self.leaving.contains_key(cluster) {
            self.replaced.insert(cluster.clone());
        } else {
            self.replaced.remove(cluster);
        }
    }

    /// Records whether the last change of placements lacks a yes. Once it has one, the wait is judged again.
    pub(crate) fn set_unconfirmed(&mut self, is_unconfirmed: bool) {
        if self.lacks_yes() && !is_unconfirmed && self.out_of != Some(1) {
            (self.announced, self.was_awaiting_approval) = (None, false);
        }
        self.is_unconfirmed = is_unconfirmed;
    }

    /// Continues a move that an earlier hub has announced.
    pub(crate) const fn resume_move(&mut self) {
        self.out_of = Some(1);
    }

    /// Returns whether the set has had one cluster, and wants others instead.
    pub(crate) fn is_move(&self) -> bool {
        (self.out_of, self.leaving.len(), self.lost) == (Some(1), 1, 0) && self.wanted > 0
    }

    pub(crate) fn lacks_yes(&self) -> bool {
        self.is_unconfirmed && !self.replaced.is_empty()
    }

    /// Returns the number of clusters that wait to be released.
    pub(crate) fn waiting(&self) -> usize {
        self.leaving.len()
    }

    pub(crate) fn first_waiting(&self) -> Option<&ClusterName> {
        self.leaving.keys().next()
    }

    /// Returns the released clusters that still have a live work.
    pub(crate) const fn released(&self) -> &BTreeSet<ClusterName> {
        &self.released
    }

    pub(crate) fn unwanted(&self) -> impl Iterator<Item = &ClusterName> {
        self.leaving.keys().chain(&self.released)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.leaving.is_empty() && self.released.is_empty()
    }

    /// Returns whether [`Self::review`] needs the number of the set's clusters.
    pub(crate) fn needs_count(&self) -> bool {
        self.out_of.is_none() && !self.leaving.is_empty()
    }

    /// Takes the number of clusters with a live work.
    pub(crate) fn set_count(&mut self, clusters: usize) {
        self.out_of = Some(clusters.saturating_sub(self.released.len()));
    }

    /// Releases and returns the clusters whose wait is over. Costs O(1) unless there are any.
    pub(crate) fn review(&mut self, now: Timestamp, selection: Selection) -> Vec<ClusterName> {
        self.due = None;
        if selection == Selection::Unknown && self.deletion.is_none() {
            let released = std::mem::take(&mut self.released).into_iter();
            self.leaving.extend(released.map(|it| (it, now)));
            self.span = None;
            if !self.leaving.is_empty() {
                return Vec::new();
            }
        }
        if self.leaving.is_empty() {
            (self.span, self.out_of, self.announced) = (None, None, None);
            self.was_awaiting_approval = false;
            self.unreviewed.clear();
            return Vec::new();
        }
        let (first, latest) = self.span.get_or_insert((now, now));
        for cluster in self.unreviewed.drain(..) {
            if let Some(since) = self.leaving.get_mut(&cluster) {
                (*since, *latest) = (now, now);
            }
        }
        let (first, latest) = (*first, *latest);
        self.remember(now);
        let settle = self.settling_time(selection);
        let quiet = saturating_add(latest, settle);
        let overdue = saturating_add(first, settle.saturating_mul(MAX_SETTLING_FACTOR));
        if now < quiet.min(overdue) {
            // Announce before settling: a restarted hub could not tell the new clusters from the former ones.
            if selection == Selection::Known && self.wanted > self.staying() {
                self.announce(now);
            }
            self.due = Some(quiet.min(overdue));
            return Vec::new();
        }
        if self.deletion != Some(RemovalCause::SetDeleted) && self.is_braked(now) {
            return Vec::new();
        }
        let (settled, recent) = std::mem::take(&mut self.leaving)
            .into_iter()
            .partition(|(_, since)| settle.is_zero() || saturating_add(*since, settle) <= now);
        let settled: BTreeMap<_, _> = settled;
        self.leaving = recent;
        self.replaced.retain(|it| !settled.contains_key(it));
        self.released.extend(settled.keys().cloned());
        if self.announced.is_some() {
            // The smaller size is intended, so later removals count against that.
            self.peaks = Peaks::NONE;
        }
        (self.out_of, self.announced, self.was_awaiting_approval) = (None, None, false);
        self.span = (!self.leaving.is_empty()).then_some((now, now));
        self.due = self.span.map(|_| saturating_add(now, settle));
        settled.into_keys().collect()
    }

    /// Notes the size of the set before this removal, and compares it with the earlier ones.
    fn remember(&mut self, now: Timestamp) {
        let clusters = self.out_of.unwrap_or_default();
        // A set that is too small for a mass removal needs no peak.
        if self.announced.is_none() && self.rules.is_mass_removal(clusters, clusters) {
            self.peaks.record(clusters, now);
        }
        self.lost = self.peaks.most(now).saturating_sub(clusters);
    }

    fn settling_time(&self, selection: Selection) -> Duration {
        let may_grow_to_mass_removal = self.leaving.len() >= LARGE_REMOVAL
            && self.rules.has_brake()
            && !self.is_mass_removal();
        self.rules.settle.saturating_mul(match selection {
            _ if self.deletion.is_some() => 0,
            _ if may_grow_to_mass_removal => LARGE_FACTOR,
            Selection::Known => 1,
            Selection::Inconsistent | Selection::Unknown => INCONSISTENT_FACTOR,
        })
    }

    fn is_mass_removal(&self) -> bool {
        let out_of = self.out_of.unwrap_or_default().saturating_add(self.lost);
        let clusters = self.leaving.len().saturating_add(self.lost);
        let is_other_placement = self.replaced.len() == self.leaving.len() && self.staying() == 0;
        let is_harmless = self.moves_configuration() && is_other_placement;
        self.announced.is_some()
            || self.lacks_yes()
            || self.uproots_protected_set() && self.rules.has_brake()
            || self.rules.is_mass_removal(clusters, out_of) && !is_harmless
    }

    fn moves_configuration(&self) -> bool {
        self.stakes == Stakes::Configuration && self.wanted > 0
    }

    /// Returns how many of its former clusters the set keeps.
    fn staying(&self) -> usize {
        let former = self.out_of.unwrap_or_default();
        former.saturating_sub(self.leaving.len()).min(self.wanted)
    }

    fn uproots_protected_set(&self) -> bool {
        let keeps_none = self.staying() == 0 && !self.moves_configuration();
        self.is_protected && (keeps_none || self.was_awaiting_approval)
    }

    fn needs_approval(&self) -> bool {
        self.rules.needs_approval || self.lacks_yes() || self.uproots_protected_set()
    }

    fn announce(&mut self, now: Timestamp) {
        if self.announced.is_none() && self.is_mass_removal() {
            // The condition that announces the removal has whole seconds.
            self.announced = Timestamp::from_second(now.as_second()).ok();
        }
    }

    /// Announces a mass removal, and returns whether one has to wait. Once it is announced, it waits
    /// however few clusters remain, so that a change can be undone cluster by cluster.
    fn is_braked(&mut self, now: Timestamp) -> bool {
        self.announce(now);
        let has_moved = self.is_move() && self.has_arrived;
        if self.announced.is_none() || self.approved >= self.announced || has_moved {
            return false;
        }
        self.due = self.deadline().filter(|until| now < *until);
        self.due.is_some() || self.needs_approval()
    }

    fn deadline(&self) -> Option<Timestamp> {
        let announced = self.announced.filter(|_| !self.needs_approval())?;
        Some(saturating_add(announced, self.rules.delay))
    }

    pub(crate) const fn wake_at(&self) -> Option<Timestamp> {
        self.due
    }

    pub(crate) fn pending(&self) -> Option<PendingRemoval<'_>> {
        self.announced?;
        Some(PendingRemoval {
            cause: self.cause(),
            clusters: self.leaving.len(),
            out_of: self.out_of.unwrap_or_default().max(self.leaving.len()),
            lost: self.lost,
            first: self.first_waiting()?,
            is_move: self.is_move(),
            until: self.deadline(),
        })
    }
}
