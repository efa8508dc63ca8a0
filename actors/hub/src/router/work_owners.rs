//! Remembers which set each work belongs to, and detects deletions across a relist.

use std::collections::HashMap;
use std::sync::Arc;

use muster_fleet::replicaset::WorkKey;

/// The owner label of each known work.
#[derive(Debug, Default)]
pub(super) struct WorkOwners {
    /// With the number of the latest list or watch that showed the work.
    works: HashMap<WorkKey, (Arc<str>, u32)>,
    list: u32,
    /// Whether a list has been completed.
    pub(super) synced: bool,
}

impl WorkOwners {
    pub(super) fn keys(&self) -> impl ExactSizeIterator<Item = &WorkKey> {
        self.works.keys()
    }

    /// Records a work. Returns its previous owner if that was another.
    pub(super) fn insert(&mut self, key: &WorkKey, owner: &Arc<str>) -> Option<Arc<str>> {
        let Some((known, list)) = self.works.get_mut(key) else {
            self.works
                .insert(key.clone(), (Arc::clone(owner), self.list));
            return None;
        };
        *list = self.list;
        (known != owner).then(|| std::mem::replace(known, Arc::clone(owner)))
    }

    pub(super) fn remove(&mut self, key: &WorkKey) -> Option<Arc<str>> {
        self.works.remove(key).map(|(owner, _)| owner)
    }

    pub(super) const fn begin_list(&mut self) {
        self.list = self.list.wrapping_add(1);
    }

    /// Ends the list and returns the works that it did not contain.
    pub(super) fn finish_list(&mut self) -> Vec<WorkKey> {
        self.synced = true;
        let missing = self
            .works
            .iter()
            .filter(|(_, (_, list))| *list != self.list);
        missing.map(|(key, _)| key.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_relist_reveals_deleted_works_and_new_owners() {
        let key = |cluster: &str| WorkKey {
            cluster: cluster.into(),
            name: "web".into(),
        };
        let (mut owners, first, second) = (WorkOwners::default(), "a".into(), "b".into());
        for cluster in ["kept", "moved", "deleted"] {
            assert_eq!(owners.insert(&key(cluster), &first), None);
        }
        // The first attempt fails halfway.
        owners.begin_list();
        owners.insert(&key("deleted"), &first);
        owners.begin_list();
        assert_eq!(owners.insert(&key("kept"), &first), None);
        assert_eq!(owners.insert(&key("moved"), &second), Some(first));
        assert_eq!(owners.finish_list(), [key("deleted")]);
        assert_eq!(owners.remove(&key("moved")), Some(second));
    }
}
