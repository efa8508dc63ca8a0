//! Decides which works to create, patch or delete.

use std::collections::BTreeMap;

use muster_api::{ClusterName, WorkName};

use super::course::Course;
use super::naming::{work_labels, work_name};
use super::state::ReplicaSet;
use super::work_key::WorkKey;

/// A write to one of the set's works.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WorkAction {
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
    /// Delete the work, because its cluster or placement is no longer selected.
    Delete {
        /// The work.
        key: WorkKey,
    },
}

impl WorkAction {
    /// Returns the key of the target work.
    pub const fn key(&self) -> &WorkKey {
        match self {
            Self::Create { key, .. } | Self::Patch { key, .. } | Self::Delete { key } => key,
        }
    }
}

impl ReplicaSet {
    /// Marks a work's cluster dirty after a failed write.
    pub fn retry(&mut self, key: &WorkKey) {
        self.requeue_deletion(key);
        let placement = match self.works.get(key) {
            Some(work) => self.placement_of(&work.facts.placement).unwrap_or_default(),
            None => match self.placements.iter().find(|(placement, _)| {
                key.name == work_name(&self.namespace, &self.name, placement)
            }) {
                Some((placement, _)) => placement.clone(),
                None => return,
            },
        };
        self.dirty.insert((placement, key.cluster.clone()));
    }

    /// Returns pending writes, processing whole clusters until `limit` is reached. Each write is
    /// returned once, unless its cluster changes or [`ReplicaSet::retry`] is called.
    ///
    /// Rebuilds the rollouts first if needed. That is deferred until now because a placement may
    /// change many times between writes.
    pub fn take_actions(&mut self, limit: usize) -> Vec<WorkAction> {
        let mut actions = Vec::new();
        self.plan();
        if self.pause.all || matches!(self.course, Course::Invalid(_)) {
            return actions;
        }
        self.advance();
        while actions.len() < limit {
            let Some((placement, cluster)) = self.dirty.pop_first() else {
                break;
            };
            self.reconcile_cluster(&placement, &cluster, &mut actions);
        }
        actions
    }

    /// Returns the next live work of a set that is being deleted. Each is returned once, unless its
    /// spec or labels change or [`ReplicaSet::retry`] is called.
    pub fn take_deletion(&mut self) -> Option<WorkKey> {
        let works = &self.works;
        let all = || works.keys().cloned().collect();
        let deletions = self.deletions.get_or_insert_with(all);
        std::iter::from_fn(|| deletions.pop_first())
            .find(|key| works.get(key).is_some_and(|work| !work.facts.deleting))
    }

    /// Returns whether [`ReplicaSet::take_actions`] may have more.
    pub fn has_actions(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Returns the labels required on a work of `placement`. Other labels are left alone.
    pub fn work_labels(&self, placement: &str) -> BTreeMap<String, String> {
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

    fn reconcile_cluster(
        &self,
        placement_name: &str,
        cluster: &ClusterName,
        actions: &mut Vec<WorkAction>,
    ) {
        let Some(template) = &self.template else {
            return;
        };
        if self.is_held(cluster) {
            return; // resuming marks the cluster dirty again
        }
        let key_of = |name: &WorkName| WorkKey {
            cluster: cluster.clone(),
            name: name.clone(),
        };
        let Some(placement) = self.placements.get(placement_name) else {
            // Delete works whose placement is no longer referenced.
            let orphans = self.orphans.range(key_of(&WorkName::default())..);
            let orphans = orphans.take_while(|key| key.cluster == *cluster);
            let live = orphans.filter(|key| self.has_live_work(key));
            actions.extend(live.map(|key| WorkAction::Delete { key: key.clone() }));
            return;
        };
        let Some(facts) = &placement.facts else {
            return;
        };
        let live: Vec<&WorkName> = placement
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
        let phase = self.phase_of(cluster);
        let has_started =
            phase.is_some_and(crate::rollout::RolloutPhase::has_started) && !self.is_halted();
        // A hub that generated names may have left duplicate works. Keep the first.
        let mut live = live.into_iter();
        match live.next() {
            None if !has_started => {}
            None => {
                let name = work_name(&self.namespace, &self.name, placement_name);
                let key = key_of(&name.into());
                // Wait until a terminating work of this name is gone. Its removal marks the cluster
                // dirty again.
                if !self.works.contains_key(&key) {
                    let placement = placement_name.to_owned();
                    actions.push(WorkAction::Create { key, placement });
                }
            }
            Some(name) => {
                let key = key_of(name);
                if let Some(facts) = self.work(&key) {
                    let labelled = placement
                        .labels
                        .iter()
                        .all(|(key, value)| facts.labels.get(key) == Some(value))
                        && self.stale_labels(&facts.labels).next().is_none();
                    let template = has_started && !self.inputs.is_current(template, cluster, facts);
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
