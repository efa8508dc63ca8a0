//! Decides which works to create, patch or delete, one cluster at a time.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::constants::CATCH_UP_LABEL;
use muster_api::{ClusterName, WorkName};
use muster_contract::annotations::{PART_LABEL, UNDO_TAKEOVER_LABEL};

use super::targets::Delivery;
use crate::release::Move;
use crate::replicaset::inputs::{Template, WorkFacts};
use crate::replicaset::naming::{work_labels, work_name};
use crate::replicaset::parts::{
    follows, has_succeeded, is_applied, is_assembled, is_handing_over, part_key,
};
use crate::replicaset::removal::rules::{Finding, RemovalCause};
use crate::replicaset::state::{Placement, ReplicaSet};
use crate::replicaset::work_key::WorkKey;

/// A write to one of the set's works.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum WorkAction {
    /// Create the work, or adopt it if it exists with this set's labels.
    Create {
        /// The work.
        key: WorkKey,
        /// Name of the placement that selects the cluster.
        placement: String,
    },
    /// Bring the work up to date.
    Patch {
        /// The work.
        key: WorkKey,
        /// Name of the placement that selects the cluster.
        placement: String,
        /// Whether to patch the spec as well as the labels. False if the spec is current or the
        /// rollout has not reached the cluster.
        template: bool,
    },
    /// Create or update the work of one part of a large set.
    Part {
        /// The work.
        key: WorkKey,
        /// Name of the placement that selects the cluster.
        placement: String,
        /// The position of the part. The template's own manifests have 0.
        part: usize,
        /// Whether the work holds on to the objects that leave it, for another part to take over.
        hands_over: bool,
    },
    /// Take from the work a consent that its set no longer gives. No pause holds this up.
    EndConsent {
        /// The work.
        key: WorkKey,
    },
    /// Delete the work.
    Delete {
        /// The work.
        key: WorkKey,
        /// Why.
        cause: RemovalCause,
    },
}

impl WorkAction {
    /// Returns the key of the target work.
    pub(crate) const fn key(&self) -> &WorkKey {
        match self {
            Self::Create { key, .. }
            | Self::Patch { key, .. }
            | Self::Part { key, .. }
            | Self::EndConsent { key }
            | Self::Delete { key, .. } => key,
        }
    }
}

impl ReplicaSet {
    /// Marks a work's cluster dirty after a failed write.
    pub(crate) fn retry(&mut self, key: &WorkKey) {
        self.dirty.insert(key.cluster.clone());
        if self.work(key).is_some_and(|it| it.has_consent) {
            self.unchecked_consents.insert(key.clone());
        }
    }

    /// Returns pending writes, processing whole clusters until `limit` is reached. Each write is
    /// returned once, unless its cluster changes or [`ReplicaSet::retry`] is called.
    ///
    /// Rebuilds the rollouts first if needed. That is deferred until now because a placement may
    /// change many times between writes.
    pub(crate) fn take_actions(&mut self, limit: usize) -> Vec<WorkAction> {
        let mut actions = Vec::new();
        while actions.len() < limit
            && let Some(key) = self.unchecked_consents.pop_first()
        {
            if self.has_ended_consent(&key) {
                actions.push(WorkAction::EndConsent { key });
            }
        }
        self.review_removals();
        if self.removal.deletion.is_none() {
            self.plan();
            if self.pause.all {
                return actions;
            }
            self.advance();
        }
        while actions.len() < limit
            && let Some(cluster) = self.dirty.pop_first()
        {
            let is_refused = self.policy.invalid.is_some() || self.unplaced_in(&cluster).is_some();
            let awaits_status = if is_refused && !self.is_being_deleted() {
                let may_leave = self.policy.invalid.is_none() && !self.is_held(&cluster);
                let leaves = may_leave && self.leave(&cluster, &mut actions);
                !leaves && self.only_go_back(&cluster, &mut actions)
            } else {
                self.reconcile_cluster(&cluster, &mut actions)
            };
            if awaits_status {
                self.awaits_status.insert(cluster);
            } else {
                self.awaits_status.remove(&cluster);
            }
        }
        actions
    }

    /// Returns whether [`ReplicaSet::take_actions`] may have more.
    #[cfg(test)]
    pub(crate) fn has_actions(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Returns the labels required on a work of `placement`. Other labels are left alone.
    pub(crate) fn work_labels(&self, placement: &str) -> BTreeMap<String, String> {
        let none = BTreeMap::new();
        let of_template = self.template.as_ref().map_or(&none, |it| &it.labels);
        work_labels(&self.namespace, &self.name, placement, of_template)
    }

    /// Returns the keys in `labels` that were dropped from the template.
    pub fn stale_labels<'a>(
        &'a self,
        labels: &'a BTreeMap<String, String>,
    ) -> impl Iterator<Item = &'a String> {
        labels
            .keys()
            .filter(|key| self.retired_labels.contains(*key))
    }

    /// A consent belongs to one release. A work that stays behind must not use it later.
    fn has_ended_consent(&self, key: &WorkKey) -> bool {
        let given = self.policy.consent.as_ref();
        let is_given = given.is_some_and(|it| it.lets_prune(&key.cluster));
        self.work(key).is_some_and(|work| {
            let is_current =
                is_given && !self.policy.is_ahead && Some(work.spec_hash) == self.template_hash();
            work.has_consent && !work.deleting && !is_current
        })
    }

    /// A refused spec, a missing placement or a removal that waits stops every write but those of a rollback.
    fn only_go_back(&self, cluster: &ClusterName, actions: &mut Vec<WorkAction>) -> bool {
        let (delivery, mut all) = (self.delivery(cluster), Vec::new());
        let goes_back = delivery.is_due && delivery.is_rollback;
        let awaits_status = goes_back && self.reconcile_cluster(cluster, &mut all);
        actions.extend(all.into_iter().filter(|it| match it {
            WorkAction::Create { .. } => false,
            WorkAction::Patch { template, .. } => *template,
            WorkAction::Delete { cause, .. } => *cause == RemovalCause::PartRemoved,
            WorkAction::Part { .. } | WorkAction::EndConsent { .. } => true,
        }));
        awaits_status
    }

    /// Deletes the works of a cluster that is not wanted, unless that has to wait. Returns whether it does.
    fn leave(&self, cluster: &ClusterName, actions: &mut Vec<WorkAction>) -> bool {
        let (before, stranded) = (actions.len(), self.parts.firsts_in(cluster).cloned());
        let firsts = self.live_works_in(cluster).chain(stranded);
        self.delete(firsts.collect(), Finding::Unwanted, actions);
        actions.len() > before
    }

    /// Adds the writes for a cluster. Returns whether a change of a status there may cause more.
    fn reconcile_cluster(&self, cluster: &ClusterName, actions: &mut Vec<WorkAction>) -> bool {
        let Some(template) = &self.template else {
            return false;
        };
        let is_deleted = self.removal.deletion.is_some();
        if self.is_held(cluster) && !is_deleted {
            actions.extend(self.label_paused(cluster));
            return false; // resuming marks the cluster dirty again
        }
        let unplaced = self.unplaced_in(cluster);
        if is_deleted || unplaced.is_none() && !self.is_selected(cluster) {
            self.leave(cluster, actions);
            return false;
        }
        let mut others: BTreeSet<WorkKey> = self.live_works_in(cluster).collect();
        let delivery = self.delivery(cluster);
        let parts = delivery
            .earlier
            .as_ref()
            .map_or(self.parts.count, |it| it.parts);
        let goes_back = delivery.is_due && delivery.is_rollback;
        let mut selecting = Vec::new();
        if let Some(unplaced) = unplaced {
            // Each work keeps the label of the placement that it had.
            for key in std::mem::take(&mut others) {
                let label = self.work(&key).map(|it| it.placement.as_str());
                selecting.extend(label.map(|it| (it, unplaced, Some(key))));
            }
        }
        for reference in &template.placements {
            let Some(placement) = self.placements.get(&reference.name) else {
                continue;
            };
            let selects = placement.selects(cluster);
            // A placement that is missing or undecided still selects what it did.
            if selects || !placement.is_decided() {
                // A hub that generated names may have left duplicate works. Keep the first.
                let own = placement.keys_in(cluster).find_map(|key| others.take(&key));
                let is_written = selects || goes_back && own.is_some();
                selecting.extend(is_written.then_some((&*reference.name, placement, own)));
            }
        }
        let (before, mut are_others_applied, mut has_parts) = (actions.len(), true, false);
        for (name, placement, own) in selecting {
            // A work that another placement has left is adopted, and so keeps its objects.
            let key = own.or_else(|| others.pop_first());
            let key = key.unwrap_or_else(|| self.unused_key(cluster, name));
            let writer = Writer {
                set: self,
                template,
                name,
                placement,
                parts,
                delivery: &delivery,
            };
            writer.write(&key, actions);
            let work = self.work(&key).filter(|work| !work.deleting);
            are_others_applied &= work.is_some_and(is_applied);
            has_parts |= parts > 0 || self.parts.after(&key).next().is_some();
        }
        // The first work of these parts is gone. It may have come back under another name.
        let stranded = self.parts.firsts_in(cluster);
        others.extend(stranded.filter(|it| !self.has_live_work(it)).cloned());
        let has_others = !others.is_empty();
        are_others_applied &= actions.len() == before;
        self.delete(others, Finding::Duplicate { are_others_applied }, actions);
        has_others || has_parts
    }

    /// Returns the one write that a pause allows: the label of a cluster that is paused in its turn.
    fn label_paused(&self, cluster: &ClusterName) -> Option<WorkAction> {
        let key = self.live_works_in(cluster).next()?;
        let work = self.work(&key).filter(|_| !self.barred.contains(cluster))?;
        let label = self
            .catch_up_label(cluster, &Delivery::default())
            .filter(|_| Some(work.spec_hash) == self.template_hash())?;
        let placement = self.placement_of(&work.placement)?;
        (work.labels.get(CATCH_UP_LABEL) != Some(&label)).then_some(WorkAction::Patch {
            key,
            placement,
            template: false,
        })
    }

    /// Returns the key for a new work of a placement. Its usual name may belong to a work that
    /// another placement has adopted.
    fn unused_key(&self, cluster: &ClusterName, placement: &str) -> WorkKey {
        let mut seed = placement.to_owned();
        loop {
            let key = WorkKey {
                cluster: cluster.clone(),
                name: WorkName::from(work_name(&self.namespace, &self.name, &seed)),
            };
            if !self.has_live_work(&key) {
                return key;
            }
            seed.push('/');
        }
    }

    /// Deletes works if [`Removal::decide`](crate::replicaset::removal::rules::Removal::decide) finds a cause. Parts go
    /// from last to first, so that a Namespace or CRD outlives what is in it.
    fn delete(&self, firsts: BTreeSet<WorkKey>, finding: Finding, actions: &mut Vec<WorkAction>) {
        for first in firsts {
            let last = self.parts.after(&first).rfind(|(_, work)| !work.deleting);
            let key = part_key(&first, last.map_or(0, |(part, _)| part));
            actions.extend(self.deletion(key, finding));
        }
    }

    fn deletion(&self, key: WorkKey, finding: Finding) -> Option<WorkAction> {
        if finding == Finding::Unwanted && self.closed_window(&key.cluster).is_some() {
            return None;
        }
        let is_needed = self.dependencies.first_dependent(&key.cluster).is_some()
            || self.awaits_successor(&key.cluster);
        let cause = self.removal.decide(&key.cluster, finding, is_needed)?;
        Some(WorkAction::Delete { key, cause })
    }
}

/// Plans the writes of one placement's works in a cluster that it selects.
struct Writer<'a> {
    set: &'a ReplicaSet,
    template: &'a Template,
    name: &'a str,
    placement: &'a Placement,
    /// How many works follow the first one.
    parts: usize,
    delivery: &'a Delivery,
}

impl Writer<'_> {
    fn is_current(&self, cluster: &str, work: &WorkFacts) -> bool {
        self.delivery.earlier.as_ref().map_or_else(
            || self.set.inputs.is_current(self.template, cluster, work),
            |it| it.hash == work.spec_hash && self.delivery.cause != Some(Move::Values),
        )
    }

    /// The options of the set may have changed since the first work of an earlier revision was written.
    fn follows(&self, work: &WorkFacts, first: &WorkFacts) -> bool {
        follows(work, first)
            || self.delivery.earlier.is_some()
                && !work.deleting
                && work.spec_hash == first.spec_hash
                && work.started >= first.started
    }

    fn write(&self, key: &WorkKey, actions: &mut Vec<WorkAction>) {
        let set = self.set;
        let has_started = self.delivery.is_due;
        let (key, placement) = (key.clone(), self.name.to_owned());
        match set.parts.firsts.get(&key).or_else(|| set.work(&key)) {
            None if has_started => actions.push(WorkAction::Create { key, placement }),
            Some(work) if work.deleting => {} // its removal marks the cluster dirty again
            None => {}
            Some(work) if self.is_current(&key.cluster, work) => {
                self.write_parts(&key, work, actions);
            }
            Some(_) if has_started && self.parts > 0 => actions.push(self.part(&key, 0, true)),
            Some(_) if has_started => actions.push(WorkAction::Patch {
                key,
                placement,
                template: true,
            }),
            Some(work) => actions.extend(self.relabel(key, work)),
        }
    }

    /// Lets the further works follow a first work that has the current template.
    fn write_parts(&self, key: &WorkKey, first: &WorkFacts, actions: &mut Vec<WorkAction>) {
        let parts = &self.set.parts;
        let (mut positions, mut works) = (vec![0], vec![first]);
        for part in 1..=self.parts {
            match parts.get(&part_key(key, part)) {
                Some(work) if self.follows(work, first) => {
                    positions.push(part);
                    works.push(work);
                }
                Some(work) if work.deleting => break,
                // An agent that is away gets them too. It may return as another, so they have stubs.
                _ if first.conditions.assembled.is_some() => {
                    actions.push(self.part(key, part, !is_assembled(first)));
                }
                _ => {
                    let is_next = works.iter().all(|work| is_applied(work));
                    actions.extend(is_next.then(|| self.part(key, part, true)));
                    break;
                }
            }
        }
        let have_others_succeeded =
            works.len() > self.parts && works.iter().all(|work| has_succeeded(work));
        for (part, work) in positions.into_iter().zip(works) {
            if have_others_succeeded && is_handing_over(work) {
                actions.push(self.part(key, part, false));
            } else if work.safeguard != work.needed_safeguard {
                actions.push(self.part(key, part, is_handing_over(work)));
            } else {
                actions.extend(self.relabel(part_key(key, part), work));
            }
        }
        let goes_back = self.delivery.is_rollback && !is_assembled(first);
        // For other agents, a rollback leaves a surplus part its data, and stamps it.
        let is_surplus = |(part, work): &(usize, &WorkFacts)| {
            *part > self.parts && !work.deleting && !self.follows(work, first)
        };
        if let Some((part, _)) = parts.after(key).rfind(is_surplus) {
            let finding = Finding::SurplusPart {
                have_others_succeeded,
            };
            let deletion = self.set.deletion(part_key(key, part), finding);
            actions.extend(deletion.map(|deletion| {
                if goes_back {
                    self.part(key, part, true)
                } else {
                    deletion
                }
            }));
        }
    }

    fn part(&self, first: &WorkKey, part: usize, hands_over: bool) -> WorkAction {
        WorkAction::Part {
            key: part_key(first, part),
            placement: self.name.to_owned(),
            part,
            hands_over,
        }
    }

    fn relabel(&self, key: WorkKey, work: &WorkFacts) -> Option<WorkAction> {
        let mut wanted = self.placement.labels.iter();
        let is_labelled = wanted.all(|(key, value)| work.labels.get(key) == Some(value))
            && self.set.stale_labels(&work.labels).next().is_none()
            && work.labels.contains_key(UNDO_TAKEOVER_LABEL)
                == self.set.undoes_takeover(&key.cluster, work)
            && (work.labels.contains_key(PART_LABEL)
                || work.labels.get(CATCH_UP_LABEL)
                    == (self.set.catch_up_label(&key.cluster, self.delivery)).as_ref());
        (!is_labelled).then(|| WorkAction::Patch {
            key,
            placement: self.name.to_owned(),
            template: false,
        })
    }
}
