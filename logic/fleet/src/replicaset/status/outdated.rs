//! The clusters whose works were rendered with earlier inputs. No release shows that they are behind.

use muster_api::ClusterName;
use muster_api::blockers::{Blocker, BlockerReason};

use super::wording::clusters;
use crate::replicaset::ReplicaSet;

impl ReplicaSet {
    /// Notes whether the work of a selected cluster has earlier inputs.
    pub(in crate::replicaset) fn count_outdated(&mut self, cluster: &ClusterName) {
        let work = self.first_work(cluster);
        let is_outdated = work.is_some_and(|it| {
            if Some(it.spec_hash) == self.template_hash() {
                !self.inputs.fits(cluster, it)
            } else {
                self.old_values.contains(cluster)
            }
        });
        if is_outdated && self.is_selected(cluster) {
            self.outdated.insert(cluster.clone());
        } else {
            self.outdated.remove(cluster);
        }
    }

    /// Returns whether that is so. A client does not know the inputs, and follows the hub.
    pub fn is_outdated(&self, cluster: &str) -> bool {
        self.outdated.contains(cluster) || self.hub_state.outdated.contains(cluster)
    }

    pub(super) fn outdated_blocker(&self) -> Option<Blocker> {
        let (first, count) = (self.outdated.first()?, self.outdated.len());
        let message = format!(
            "works are out of date in {}, first {first}",
            clusters(count)
        );
        let blocker = Blocker::new(BlockerReason::WorksOutdated, message).with_name(first);
        let others = self.outdated.iter().map(|it| (it.as_str(), None));
        Some(blocker.with_others(others).with_count(count))
    }
}
