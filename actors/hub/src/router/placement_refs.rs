//! Finds the replica sets that refer to a placement.

use muster_fleet::controller::SetView;
use std::collections::{HashMap, HashSet};

use crate::views::ObjectName;

/// Replica sets by placement.
#[derive(Debug, Default)]
pub(super) struct PlacementRefs(HashMap<ObjectName, HashSet<ObjectName>>);

impl PlacementRefs {
    pub(super) fn insert(&mut self, id: &ObjectName, set: &SetView) {
        for placement in placements(id, set) {
            self.0.entry(placement).or_default().insert(id.clone());
        }
    }

    pub(super) fn remove(&mut self, id: &ObjectName, set: &SetView) {
        for placement in placements(id, set) {
            if let Some(sets) = self.0.get_mut(&placement) {
                sets.remove(id);
                if sets.is_empty() {
                    self.0.remove(&placement);
                }
            }
        }
    }

    pub(super) fn sets_of(&self, placement: &ObjectName) -> Vec<ObjectName> {
        self.0
            .get(placement)
            .into_iter()
            .flatten()
            .cloned()
            .collect()
    }
}

fn placements(id: &ObjectName, set: &SetView) -> impl Iterator<Item = ObjectName> {
    set.spec.placement_refs.iter().map(|placement| ObjectName {
        namespace: id.namespace.clone(),
        name: placement.name.clone(),
    })
}
