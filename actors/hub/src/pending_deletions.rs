//! Deleted works that no agent has responded to.
//!
//! No selector matches terminating objects, and another watch of all works would decode every
//! status update twice. So the two actors that already watch works track these, and
//! [`Departures`](crate::Departures) queries them before each round. Every reply is complete, so
//! the next round makes up for a missed reply or a restart on either side.

use std::collections::{BTreeSet, HashMap, HashSet};

use actix::Message;
use muster_api::{ClusterName, WorkName};

/// Requests the clusters that have pending deletions.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "PendingDeletions")]
pub struct ListPendingDeletions;

/// The reply to [`ListPendingDeletions`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PendingDeletions {
    /// Clusters with at least one deleted work that no agent has responded to.
    pub clusters: BTreeSet<ClusterName>,
}

/// The pending deletions seen by one watch: work names by cluster.
#[derive(Debug, Default)]
pub(super) struct DeletionTracker(HashMap<ClusterName, HashSet<WorkName>>);

impl DeletionTracker {
    /// Records whether the deletion of a work is pending. Runs for every status update, so it
    /// allocates only if `pending` is true.
    pub(super) fn update(&mut self, cluster: &str, name: &str, pending: bool) {
        if pending {
            let works = self.0.entry(cluster.into()).or_default();
            works.insert(name.into());
        } else if let Some(works) = self.0.get_mut(cluster) {
            works.remove(name);
            if works.is_empty() {
                self.0.remove(cluster);
            }
        }
    }

    /// Forgets all works. Called at the start of a relist.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    pub(super) fn pending(&self) -> PendingDeletions {
        PendingDeletions {
            clusters: self.0.keys().cloned().collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deletion_is_tracked_only_while_it_is_pending() {
        let mut tracker = DeletionTracker::default();
        for (name, pending, expected) in [
            ("a", false, 0),
            ("a", true, 1),
            ("b", true, 1),
            ("a", false, 1),
            ("b", false, 0),
            ("a", true, 1),
        ] {
            tracker.update("c1", name, pending);
            assert_eq!(tracker.pending().clusters.len(), expected);
        }
        tracker.clear();
        assert!(tracker.pending().clusters.is_empty());
    }
}
