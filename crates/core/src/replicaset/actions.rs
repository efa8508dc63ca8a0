//! Decides which works to create, patch or delete.

use std::collections::BTreeMap;

use muster_api::constants as names;

use super::naming::{owner_label, placement_label, work_name};
use super::state::{ReplicaSet, Work};
use super::work_key::WorkKey;

/// A write that the set wants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorkAction {
    /// Create the work, or take it over if it exists with this set's labels.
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
        /// Spec and labels; else only the labels: the spec is right, or has not had its turn.
        template: bool,
    },
    /// Delete the work: its cluster or placement is not selected any more.
    Delete {
        /// The work.
        key: WorkKey,
    },
}

impl WorkAction {
    /// The work that is written.
    pub const fn key(&self) -> &WorkKey {
        match self {
            Self::Create { key, .. } | Self::Patch { key, .. } | Self::Delete { key } => key,
        }
    }
}

impl ReplicaSet {
    /// Marks a cluster for another comparison: a write to it failed.
    pub fn retry(&mut self, key: &WorkKey) {
        let placement = match self.works.get(key) {
            Some(work) => self.placement_of(&work.facts.placement).unwrap_or_default(),
            None => match self.placements.iter().find(|(placement, _)| {
                work_name(&self.namespace, &self.name, placement) == key.name
            }) {
                Some((placement, _)) => placement.clone(),
                None => return,
            },
        };
        self.dirty.insert((placement, key.cluster.clone()));
    }

    /// The writes that are wanted now, of so many clusters that they are at least `limit`; each is handed out once, until something
    /// about its cluster changes or [`ReplicaSet::retry`] is called.
    ///
    /// Begins with what changed placements and templates mean for rollouts, which is put off until
    /// here: one placement may change a hundred times before anything is to be written.
    pub fn take_actions(&mut self, limit: usize) -> Vec<WorkAction> {
        let mut actions = Vec::new();
        self.plan();
        if self.pause.all {
            return actions;
        }
        self.advance();
        while actions.len() < limit {
            let Some((placement, cluster)) = self.dirty.pop_first() else {
                break;
            };
            self.decide(&placement, &cluster, &mut actions);
        }
        actions
    }

    /// Whether [`ReplicaSet::take_actions`] may have more.
    pub fn has_actions(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// The labels that the work of a cluster selected by `placement` must carry. It may carry
    /// others, which are left alone.
    pub fn work_labels(&self, placement: &str) -> BTreeMap<String, String> {
        let mut labels = self
            .template
            .as_ref()
            .map(|template| template.labels.clone())
            .unwrap_or_default();
        labels.insert(
            names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY.to_owned(),
            owner_label(&self.namespace, &self.name),
        );
        labels.insert(
            names::MANIFEST_WORK_REPLICA_SET_PLACEMENT_NAME_LABEL_KEY.to_owned(),
            placement_label(placement),
        );
        labels
    }

    /// Keys in `labels` that an earlier template put there and this one does not want.
    pub fn stale_labels<'a>(
        &'a self,
        labels: &'a BTreeMap<String, String>,
    ) -> impl Iterator<Item = &'a String> {
        labels
            .keys()
            .filter(|key| self.retired_labels.contains(*key))
    }

    fn decide(&self, placement_name: &str, cluster: &str, actions: &mut Vec<WorkAction>) {
        let Some(template) = &self.template else {
            return;
        };
        if self.held(cluster) {
            return; // looked at again when it is not
        }
        let Some(placement) = self.placements.get(placement_name) else {
            // Works whose placement is not referenced any more.
            let orphans = self.works.iter().filter(|(key, work)| {
                key.cluster == cluster
                    && !work.facts.deleting
                    && self.placement_of(&work.facts.placement).is_none()
            });
            let mut keys: Vec<WorkKey> = orphans.map(|(key, _)| key.clone()).collect();
            keys.sort();
            actions.extend(keys.into_iter().map(|key| WorkAction::Delete { key }));
            return;
        };
        let Some(facts) = &placement.facts else {
            return;
        };
        let key_of = |name: &str| WorkKey {
            cluster: cluster.to_owned(),
            name: name.to_owned(),
        };
        let live: Vec<&String> = placement
            .works
            .get(cluster)
            .into_iter()
            .flatten()
            .filter(|name| self.has_live_work(&key_of(name)))
            .collect();
        if !facts.clusters.contains(cluster) {
            actions.extend(
                live.into_iter()
                    .map(|name| WorkAction::Delete { key: key_of(name) }),
            );
            return;
        }
        let turn = self.turn(cluster);
        let has_come = turn.is_some_and(crate::rollout::Turn::has_come);
        // Two works for one cluster come from a hub that generated names: the first stays.
        let mut live = live.into_iter();
        match live.next() {
            None if !has_come => {}
            None => {
                let name = work_name(&self.namespace, &self.name, placement_name);
                let key = key_of(&name);
                // A work of this name that is being deleted must be gone first; its removal marks
                // the cluster again.
                if !self.works.contains_key(&key) {
                    let placement = placement_name.to_owned();
                    actions.push(WorkAction::Create { key, placement });
                }
            }
            Some(name) => {
                let key = key_of(name);
                let wanted = self.work_labels(placement_name);
                if let Some(Work { facts, .. }) = self.works.get(&key) {
                    let labelled = wanted
                        .iter()
                        .all(|(key, value)| facts.labels.get(key) == Some(value))
                        && self.stale_labels(&facts.labels).next().is_none();
                    let template = has_come && facts.spec_hash != template.spec_hash;
                    if template || !labelled {
                        actions.push(WorkAction::Patch {
                            key,
                            placement: placement_name.to_owned(),
                            template,
                        });
                    }
                }
            }
        }
        actions.extend(live.map(|name| WorkAction::Delete { key: key_of(name) }));
    }
}
