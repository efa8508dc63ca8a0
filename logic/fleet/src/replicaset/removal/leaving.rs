//! Tracks the clusters that a set leaves, and describes what their removal waits for.

use std::collections::BTreeSet;

use jiff::Timestamp;
use muster_api::ClusterName;
use muster_api::blockers::{Blocker, BlockerReason};
use muster_api::constants as names;
use muster_contract::annotations::{ADOPTION_POLICY_LABEL, GUARD_LABEL, TAKE_OVER_LABEL};
use muster_contract::safeguard::Safeguard;
use muster_work::protection::Policy;

use super::consent::SetConsent;
use super::peaks::Peaks;
use super::rules::{Departure, RemovalCause, RemovalRules, Selection, Stakes};
use crate::replicaset::dependencies::Successor;
use crate::replicaset::parts::has_succeeded;
use crate::replicaset::policy::Policy as SetPolicy;
use crate::replicaset::state::{Placement, ReplicaSet};
use crate::replicaset::status::phrases::STAY_UNTIL_PLACEMENT;
use crate::replicaset::status::wording::{clusters, format_time};
use crate::replicaset::work_key::WorkKey;

impl ReplicaSet {
    /// Sets how long removals wait, and up to when mass removals are approved. Until this is
    /// called, nothing waits.
    pub(crate) const fn set_removal_rules(
        &mut self,
        rules: RemovalRules,
        approved: Option<Timestamp>,
    ) {
        self.removal.rules = rules;
        self.removal.approved = approved;
    }

    /// Continues the wait of a mass removal that an earlier hub has announced.
    pub(crate) fn resume_removal(&mut self, announced: Timestamp, reason: &str) {
        self.removal.announced = Some(announced);
        self.removal.was_awaiting_approval = reason != names::REASON_WAITING_FOR_DELAY;
        if reason == names::REASON_WAITING_FOR_NEW_CLUSTER {
            self.removal.resume_move();
        }
    }

    /// Continues with the sizes that an earlier hub has stored.
    pub(crate) fn resume_peaks(&mut self, peaks: Peaks) {
        self.removal.peaks = peaks;
    }

    /// Returns the sizes of the set before its recent removals, for the hub to store.
    pub const fn peaks(&self) -> &Peaks {
        &self.removal.peaks
    }

    fn is_protected(&self) -> bool {
        (self.template.iter()).any(|it| Policy::of(&it.labels).is_on())
    }

    /// Returns what protects the data of a work that is written now.
    pub fn safeguard(&self, key: &WorkKey) -> Option<Safeguard> {
        let own = self.work(key);
        let needed =
            (own.or_else(|| self.first_work(&key.cluster))).and_then(|it| it.needed_safeguard);
        // Another agent gets the survey and the request for feedback once it has shown itself.
        let reads_first = self.is_guarded() || self.policy.checks_health;
        // muster's agent has taken the place of another, which may be back before this write arrives.
        let has_switched = own
            .is_some_and(|it| it.safeguard == Some(Safeguard::DeleteOption) && !it.has_other_agent);
        (self.is_protected()).then(|| match needed {
            Some(Safeguard::Label) => Safeguard::Label,
            _ if (own.is_none() || has_switched) && reads_first => Safeguard::ReadOnly,
            _ => needed.unwrap_or(Safeguard::DeleteOption),
        })
    }

    /// Returns whether its works must leave the objects of others alone.
    pub fn is_guarded(&self) -> bool {
        self.template.iter().any(|it| {
            let label = |key| it.labels.get(key).map(String::as_str);
            let refuses = matches!(label(ADOPTION_POLICY_LABEL), Some("Never" | "IfEqual"));
            label(GUARD_LABEL).is_some() || refuses && label(TAKE_OVER_LABEL) != Some("true")
        })
    }

    /// Returns whether it would be a mass removal to take the set from all its clusters.
    pub fn is_widespread(&self) -> bool {
        let clusters = self.live_clusters().len();
        let (most, rules) = (
            self.peaks().most(self.now).max(clusters),
            self.removal.rules,
        );
        clusters > 0
            && (rules.is_mass_removal(most, most) || self.is_protected() && rules.has_brake())
    }

    /// Records why the set is being deleted. While it is, the only actions are deletions. `None` is
    /// for a new set of the same name.
    pub(crate) fn set_deletion(&mut self, cause: Option<RemovalCause>) {
        if self.removal.set_deletion(cause) {
            for cluster in self.live_clusters() {
                self.observe_leaving(&cluster);
                self.dirty.insert(cluster);
            }
        }
    }

    /// Returns whether a work that is not wanted is still live.
    pub fn has_unwanted_works(&self) -> bool {
        !self.removal.is_idle()
    }

    fn live_clusters(&self) -> BTreeSet<ClusterName> {
        let live = self.all_works().filter(|(_, work)| !work.deleting);
        live.map(|(key, _)| key.cluster).collect()
    }

    /// Notices whether a cluster has a live work that is not wanted.
    pub(crate) fn observe_leaving(&mut self, cluster: &ClusterName) {
        let is_wanted = self.is_selected(cluster) || self.barred.contains(cluster);
        let is_leaving = (self.is_being_deleted() || !is_wanted)
            && (self.live_works_in(cluster).next().is_some()
                || self.parts.firsts_in(cluster).next().is_some());
        let departure = is_leaving.then(|| {
            let mut works = self.live_works_in(cluster);
            if works.any(|it| self.orphans.contains(&it)) && !self.is_being_deleted() {
                Departure::Replaced
            } else {
                Departure::Deselected
            }
        });
        self.removal.observe(cluster, departure);
        if self.policy.consent.iter().any(|it| it.lets_leave(cluster)) {
            self.consent_watch.unchecked.insert(cluster.clone());
        }
    }

    /// Drops an ended consent from a new policy. For a changed consent, queues its clusters for a check.
    pub(crate) fn review_consent(&mut self, policy: &mut SetPolicy) {
        let watch = &mut self.consent_watch;
        if watch.ended.is_some() && watch.ended == policy.consent {
            policy.consent = None;
            return;
        }
        watch.ended = None;
        if policy.consent != self.policy.consent {
            let clusters = policy.consent.iter().flat_map(SetConsent::deselected);
            watch.unchecked = clusters.map(ClusterName::from).collect();
        }
    }

    /// Queues every work that has a consent for another check.
    pub(crate) fn doubt_consents(&mut self) {
        let works = self.all_works().filter(|(_, work)| work.has_consent);
        self.unchecked_consents = works.map(|(key, _)| key).collect();
    }

    /// Ends the consent if a cluster that it lets the set leave is selected again.
    pub(crate) fn check_consent(&mut self) {
        let unchecked = std::mem::take(&mut self.consent_watch.unchecked);
        if unchecked.iter().any(|it| self.is_selected(it)) {
            self.consent_watch.ended = self.policy.consent.take();
            self.doubt_consents();
        }
    }

    /// Returns whether the set still has the annotation of a consent that has ended.
    pub(crate) const fn has_stale_consent(&self) -> bool {
        self.consent_watch.ended.is_some()
    }

    /// Returns whether a selected cluster has succeeded with the template.
    fn has_arrived_anywhere(&self) -> bool {
        let facts = self.placements.values().flat_map(|it| &it.facts);
        let mut works = facts
            .flat_map(|it| &it.clusters)
            .filter_map(|it| self.first_work(it));
        works.any(|it| Some(it.spec_hash) == self.template_hash() && has_succeeded(it))
    }

    pub(crate) fn review_removals(&mut self) {
        self.removal.set_unconfirmed(self.policy.is_unconfirmed);
        if self.removal.needs_count() {
            self.removal.set_count(self.live_clusters().len());
        }
        self.removal.wanted = if self.is_being_deleted() {
            0
        } else {
            self.desired.max(self.barred.len())
        };
        // The change that deselects the clusters may also have turned the protection off.
        let leaving = self.removal.first_waiting();
        let work = leaving.and_then(|it| self.first_work(it));
        self.removal.is_protected =
            self.is_protected() || work.is_some_and(|it| Policy::of(&it.labels).is_on());
        let is_plain = self.policy.essentials.iter().any(|it| it.is_empty());
        self.removal.stakes = if is_plain && !self.policy.has_own_brake {
            Stakes::Configuration
        } else {
            Stakes::Application
        };
        self.removal.has_arrived = self.removal.is_move() && self.has_arrived_anywhere();
        let placements = || self.placements.values();
        let mut facts = placements().filter_map(|it| it.facts.as_ref());
        let selection = if !placements().all(Placement::is_decided) {
            Selection::Unknown
        } else if facts.any(|facts| facts.selected as usize > facts.clusters.len()) {
            Selection::Inconsistent
        } else {
            Selection::Known
        };
        self.dirty.extend(self.removal.review(self.now, selection));
    }

    /// Returns the number of clusters whose removal is announced and waits.
    pub fn pending_removals(&self) -> usize {
        self.removal.pending().map_or(0, |it| it.clusters)
    }

    /// Returns the reason and the message of the condition that announces a mass removal.
    pub(crate) fn pending_removal(&self) -> Option<(&'static str, String)> {
        let pending = self.removal.pending()?;
        let why = match pending.cause {
            RemovalCause::NamespaceDeleted => "its namespace is being deleted",
            RemovalCause::DefinitionDeleted => "the CRD of the sets is being deleted",
            _ => "they are no longer selected",
        };
        let (reason, when) = match pending.until {
            Some(until) => (
                names::REASON_WAITING_FOR_DELAY,
                format!("at {}, or once it is approved", format_time(until)),
            ),
            None if pending.is_move => (
                names::REASON_WAITING_FOR_NEW_CLUSTER,
                "once a new cluster has succeeded, or once it is approved".to_owned(),
            ),
            None => (
                names::REASON_WAITING_FOR_APPROVAL,
                "once it is approved".to_owned(),
            ),
        };
        let lost = match pending.lost {
            0 => String::new(),
            lost => format!(", and it has left {} within an hour", clusters(lost)),
        };
        let message = format!(
            "the set will be removed from {} of {}, first {}, because {why}{lost}: this happens {when} \
             with muster rollout approve {} -n {} --removal",
            pending.clusters,
            clusters(pending.out_of),
            pending.first,
            self.name,
            self.namespace
        );
        Some((reason, message))
    }

    /// Names a placement without decisions, if that keeps unwanted works in their clusters.
    pub(crate) fn undecided_blocker(&self) -> Option<Blocker> {
        let undecided = self.placements.iter().find(|(_, it)| !it.is_decided());
        let waiting = self.removal.waiting();
        let (name, _) = undecided.filter(|_| waiting > 0 && !self.hub_state.deleting)?;
        let message = format!(
            "the works in {}{STAY_UNTIL_PLACEMENT}{name} has decisions",
            clusters(waiting)
        );
        let blocker = Blocker::new(BlockerReason::NoDecisions, message).with_name(name);
        Some(blocker.with_count(waiting))
    }

    /// Describes what else keeps unwanted works in their clusters.
    pub(crate) fn removal_blocker(&self) -> Option<String> {
        if let Some(undecided) = self.undecided_blocker() {
            return Some(undecided.message);
        }
        if self.removal.lacks_yes() && self.removal.pending().is_none() {
            let count = clusters(self.removal.waiting());
            return Some(format!(
                "it is no longer selected for {count}, and still runs there"
            ));
        }
        let cluster = self.removal.released().first()?;
        if let Some(window) = self.closed_window(cluster) {
            return Some(format!("the removal from {cluster} waits: {window}"));
        }
        if let Some(Successor { set, object, .. }) = self.successor_in(cluster) {
            return Some(format!(
                "the removal from {cluster} waits for set {set} to arrive there, which also has {object}"
            ));
        }
        let dependent = self.dependencies.first_dependent(cluster)?;
        Some(format!(
            "the removal from {cluster} waits for set {dependent}, which depends on this one"
        ))
    }
}
