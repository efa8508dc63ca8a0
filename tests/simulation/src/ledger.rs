//! What the user has done, as far as the servers have acknowledged it.

use std::collections::{BTreeMap, BTreeSet};

use crate::objects::{SET, cluster_name};
use crate::plan::{CLUSTERS, Reference};

/// The cluster, kind and name of a workload object.
pub(crate) type Key = (String, String, String);

/// The part of the ledger that a backup of the hub holds.
#[derive(Default, Clone)]
pub(crate) struct Intent {
    /// The version and objects of each work, by cluster and name.
    pub(crate) works: BTreeMap<(String, String), (u64, BTreeSet<Key>)>,
    /// The objects that each work had before a restore. They stay until the user changes it.
    lost: BTreeMap<(String, String), BTreeSet<Key>>,
    /// The clusters that lack the label of the placements.
    pub(crate) unlabelled: BTreeSet<usize>,
    pub(crate) reference: Reference,
    /// How many more times each object may lose its UID. Only the user's actions add to that.
    pub(crate) causes: BTreeMap<Key, u32>,
}

#[derive(Default)]
pub(crate) struct Ledger {
    pub(crate) intent: Intent,
    /// The UIDs of the objects that the user has deleted from clusters.
    pub(crate) deleted_objects: BTreeSet<String>,
    /// The clusters where the user has deleted the CRD of widgets.
    pub(crate) deleted_crds: BTreeSet<String>,
    /// The set's templates, oldest first, and whether they become healthy.
    pub(crate) templates: Vec<(u64, bool)>,
}

impl Intent {
    /// Records what a work holds now, or that it was deleted.
    pub(crate) fn set_work(&mut self, work: (String, String), now: Option<(u64, BTreeSet<Key>)>) {
        let mut before = self.works.remove(&work).unwrap_or_default().1;
        before.extend(self.lost.get(&work).into_iter().flatten().cloned());
        for key in before {
            if !now.as_ref().is_some_and(|now| now.1.contains(&key)) {
                *self.causes.entry(key).or_default() += 1;
            }
        }
        self.works.extend(now.map(|now| (work, now)));
    }

    /// Records that a work may go back to what the backup has.
    pub(crate) fn send_back(&mut self, work: (String, String)) {
        let now = self.works.get(&work).cloned();
        self.set_work(work, now);
    }

    /// Records that the set was taken off a cluster.
    pub(crate) fn withdraw_set(&mut self, cluster: usize) {
        let key = (cluster_name(cluster), "Deployment".into(), SET.into());
        *self.causes.entry(key).or_default() += 1;
    }

    pub(crate) fn withdraw_set_everywhere(&mut self) {
        (0..CLUSTERS).for_each(|cluster| self.withdraw_set(cluster));
    }

    /// Goes back to a backup. The deletions that were under way then happen again, and so may those
    /// that are under way now.
    pub(crate) fn restore(&mut self, mut backup: Self) {
        for (key, count) in std::mem::take(&mut self.causes) {
            *backup.causes.entry(key).or_default() += count;
        }
        backup.lost = std::mem::take(&mut self.lost);
        for (work, (_, keys)) in std::mem::take(&mut self.works) {
            backup.lost.entry(work).or_default().extend(keys);
        }
        *self = backup;
    }
}
