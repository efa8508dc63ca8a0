//! Keeps a set in a cluster until the other sets that want its objects have arrived there.
//!
//! An agent deletes nothing that another work contains, but it knows only the works that it has got.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_api::ClusterName;
use muster_contract::wanted::ObjectHash;

use crate::replicaset::dependencies::Successor;
use crate::replicaset::inputs::WorkFacts;
use crate::replicaset::parts::follows;
use crate::replicaset::state::ReplicaSet;
use crate::replicaset::work_key::WorkKey;

impl ReplicaSet {
    /// Sets the sets that want objects of this one. While they are unknown, it leaves no cluster.
    pub(crate) fn set_successors(&mut self, successors: Option<Vec<Successor>>) {
        if self.successors != successors {
            self.successors = successors;
            self.dirty.extend(self.removal.released().iter().cloned());
        }
    }

    /// Returns whether the set is due to leave a cluster, and so has to know its successors.
    pub fn needs_successors(&self) -> bool {
        !self.removal.released().is_empty()
    }

    /// Returns the selected clusters whose agents have yet to see the template, or `None` while a
    /// placement is undecided. Costs O(clusters).
    pub fn expected_clusters(&self) -> Option<BTreeSet<ClusterName>> {
        if self.is_being_deleted() {
            return Some(BTreeSet::new());
        }
        let facts = self.placements.values().flat_map(|it| &it.facts);
        if !facts.clone().all(|it| it.is_decided) {
            return None;
        }
        let selected = facts.flat_map(|it| &it.clusters);
        let expected = selected.filter(|it| !self.barred.contains(*it) && !self.has_arrived(it));
        Some(expected.cloned().collect())
    }

    /// Returns whether the set may be meant for a cluster. Its arrival there settles nothing, because the
    /// release may yet go back.
    pub fn is_expected_in(&self, cluster: &ClusterName) -> bool {
        let mut facts = self.placements.values().flat_map(|it| &it.facts);
        (self.is_selected(cluster) || facts.any(|it| !it.is_decided))
            && !self.is_being_deleted()
            && !self.barred.contains(cluster)
    }

    /// Returns the objects of a first work and of each of its parts.
    pub fn objects_of(&self, first: &WorkKey) -> Vec<Arc<[ObjectHash]>> {
        let further = self.parts.after(first).map(|it| it.1);
        let all = self.work(first).into_iter().chain(further);
        all.map(|it| Arc::clone(&it.objects)).collect()
    }

    /// Returns the objects that the set has in a cluster without its template, if that has failed.
    /// Nobody needs to wait for those.
    pub fn objects_after_failure(&self, cluster: &ClusterName) -> BTreeSet<ObjectHash> {
        let first = self.live_works_in(cluster).next();
        let first = first.filter(|_| self.failure().is_some());
        let held = first.map(|it| self.objects_of(&it)).unwrap_or_default();
        held.iter().flat_map(|it| it.iter().copied()).collect()
    }

    fn has_arrived(&self, cluster: &ClusterName) -> bool {
        let Some((key, first)) = (self.live_works_in(cluster).next()).zip(self.first_work(cluster))
        else {
            return false;
        };
        let is_seen = |work: &&WorkFacts| work.is_seen && follows(work, first);
        let seen = self.parts.after(&key).map(|it| it.1).filter(is_seen);
        Some(first.spec_hash) == self.template_hash()
            && !self.policy.is_ahead
            && first.is_seen
            && seen.count() >= self.parts.count
    }

    /// Returns whether it has an answer about its successors.
    pub const fn knows_successors(&self) -> bool {
        self.successors.is_some()
    }

    pub(crate) fn successor_in(&self, cluster: &str) -> Option<&Successor> {
        let is_expected = |it: &&Successor| it.clusters.iter().all(|all| all.contains(cluster));
        self.successors.iter().flatten().find(is_expected)
    }

    pub(crate) fn awaits_successor(&self, cluster: &str) -> bool {
        self.successors.is_none() || self.successor_in(cluster).is_some()
    }
}
