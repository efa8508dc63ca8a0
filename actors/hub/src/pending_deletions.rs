//! Deleted works that no agent has responded to.
//!
//! No selector matches terminating objects, and another watch of all works would decode every status
//! update twice. So the two existing watches record these works for [`Departures`](super::Departures).

use std::collections::{BTreeSet, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::Resource;
use muster_core::departures::is_unanswered;

use super::views::ObjectName;
use muster_runtime::watching::Seen;

/// Deleted works that no agent has responded to. Clones share their contents.
#[derive(Debug, Clone, Default)]
pub struct PendingDeletions {
    pub(super) of_sets: Tracker,
    pub(super) standalone: Tracker,
}

impl PendingDeletions {
    /// The clusters that have such works.
    pub(super) fn clusters(&self) -> BTreeSet<String> {
        let mut clusters = BTreeSet::new();
        for tracker in [&self.of_sets, &self.standalone] {
            clusters.extend(tracker.lock().iter().map(|work| work.namespace.clone()));
        }
        clusters
    }
}

/// The pending deletions seen by one watch.
#[derive(Debug, Clone, Default)]
pub(super) struct Tracker(Arc<Mutex<HashSet<ObjectName>>>);

impl Tracker {
    /// Applies one event of the watch.
    pub(super) fn follow<K: Resource>(&self, seen: &Seen<K>, conditions: fn(&K) -> &[Condition]) {
        let mut works = self.lock();
        match seen {
            Seen::Listing => works.clear(),
            Seen::Item(work) | Seen::Changed(work)
                if is_unanswered(work.meta(), conditions(work)) =>
            {
                works.insert(ObjectName::of(work.meta()));
            }
            // Usually nothing is pending, which saves allocating a name for each status update.
            Seen::Changed(work) | Seen::Gone(work) if !works.is_empty() => {
                works.remove(&ObjectName::of(work.meta()));
            }
            _ => {}
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashSet<ObjectName>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use muster_api::constants as names;
    use serde_json::json;

    use super::super::views::FinishView;
    use super::*;

    fn deleted(finalizer: &str) -> FinishView {
        serde_json::from_value(json!({"metadata": {"namespace": "c1", "name": "w",
            "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [finalizer]}}))
        .unwrap()
    }

    #[test]
    fn a_deletion_is_tracked_only_while_it_is_pending() {
        let pending = PendingDeletions::default();
        let held = || deleted(names::MANIFEST_WORK_FINALIZER);
        for (seen, expected) in [
            (Seen::Item(held()), 1),
            (Seen::Listing, 0),
            (Seen::Changed(held()), 1),
            (Seen::Changed(deleted("other")), 0),
            (Seen::Changed(held()), 1),
            (Seen::Gone(held()), 0),
        ] {
            pending.standalone.follow(&seen, FinishView::conditions);
            assert_eq!(pending.clusters().len(), expected, "{seen:?}");
        }
    }
}
