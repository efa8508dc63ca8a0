//! The clusters of a set that its namespace may not use, or that are suspended. Their works stay as
//! they are, as in a paused cluster, and do not count as deselected.

use std::collections::BTreeSet;

use muster_api::ClusterName;
use muster_api::blockers::{Blocker, BlockerReason};

use super::state::ReplicaSet;
use super::status::phrases::NO_UPDATES_FOR;
use super::status::wording::clusters;

impl ReplicaSet {
    /// Returns the clusters that are selected or have a work. Some appear more than once.
    pub fn clusters(&self) -> impl Iterator<Item = ClusterName> {
        let facts = self.placements.values().filter_map(|it| it.facts.as_ref());
        let selected = facts.flat_map(|it| &it.clusters).chain(&self.barred);
        selected
            .cloned()
            .chain(self.work_keys().map(|key| key.cluster))
    }

    /// Returns the clusters that are barred or unwanted. A suspension matters in no other.
    pub fn doubtful_clusters(&self) -> impl Iterator<Item = ClusterName> {
        self.barred.iter().chain(self.removal.unwanted()).cloned()
    }

    /// Returns the barred clusters. The caller must also pause them.
    pub const fn barred(&self) -> &BTreeSet<ClusterName> {
        &self.barred
    }

    /// Records whether a cluster is closed to the set, and whether it is suspended. Returns whether
    /// [`Self::barred`] has changed.
    pub(crate) fn set_barred(
        &mut self,
        cluster: &ClusterName,
        is_closed: bool,
        is_suspended: bool,
    ) -> bool {
        let is_barred = if self.is_selected(cluster) {
            is_closed
        } else {
            (is_closed || is_suspended)
                && (self.live_works_in(cluster).next().is_some()
                    || self.parts.firsts_in(cluster).next().is_some())
        };
        if is_barred && !is_closed {
            self.suspended.insert(cluster.clone());
        } else {
            self.suspended.remove(cluster);
        }
        let has_changed = if is_barred {
            self.barred.insert(cluster.clone())
        } else {
            self.barred.remove(cluster)
        };
        if has_changed {
            self.observe_leaving(cluster);
        }
        has_changed
    }

    /// Describes the clusters that are closed to the set, and those that are suspended.
    pub(super) fn barred_blockers(&self) -> [Option<Blocker>; 2] {
        let blocker = |reason, first: &ClusterName, count, why: &str| {
            let all = clusters(count);
            let message = format!("{NO_UPDATES_FOR}{all}, first {first}, because {why}");
            Blocker::new(reason, message)
                .with_name(first)
                .with_count(count)
        };
        let closed = self.barred.difference(&self.suspended).next().map(|first| {
            let why = format!(
                "no ManagedClusterSetBinding admits namespace {}",
                self.namespace
            );
            let count = self.barred.len() - self.suspended.len();
            let all = self.barred.difference(&self.suspended);
            blocker(BlockerReason::NotBound, first, count, &why)
                .with_others(all.map(|it| (&**it, None)))
        });
        let suspended = self.suspended.first().map(|first| {
            let why = "spec.hubAcceptsClient is false";
            blocker(BlockerReason::Suspended, first, self.suspended.len(), why)
        });
        [closed, suspended]
    }
}
