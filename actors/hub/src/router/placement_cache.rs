//! Joins Placements with their PlacementDecisions.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use muster_api::constants as names;
use muster_api::placement::{Placement, PlacementDecision};
use muster_core::replicaset::{Decision, PlacementFacts};
use muster_runtime::watching::Seen;

use crate::known_keys::Known;
use crate::views::ObjectName;

#[derive(Debug, Default)]
struct PlacementState {
    /// `numberOfSelectedClusters` and the number of decision groups, once the Placement exists.
    exists: Option<(u32, usize)>,
    /// Its PlacementDecisions by name.
    decisions: BTreeMap<String, Decision>,
}

impl PlacementState {
    fn facts(&self) -> Option<Arc<PlacementFacts>> {
        self.exists.map(|(selected, decision_groups)| {
            let decisions = self.decisions.values();
            Arc::new(PlacementFacts::of(selected, decision_groups, decisions))
        })
    }
}

/// The clusters that each placement selects.
#[derive(Debug, Default)]
pub(super) struct PlacementCache {
    placements: HashMap<ObjectName, PlacementState>,
    /// Which placement a decision belongs to.
    decision_of: HashMap<ObjectName, ObjectName>,
    known_placements: Known<ObjectName>,
    known_decisions: Known<ObjectName>,
    /// Placements of which sets have not heard yet. One with many decisions changes with each of
    /// them, and is put together once.
    changed_placements: BTreeSet<ObjectName>,
}

impl PlacementCache {
    pub(super) const fn synced(&self) -> bool {
        self.known_placements.synced && self.known_decisions.synced
    }

    pub(super) fn len(&self) -> usize {
        self.placements.len()
    }

    /// Returns what a placement selects, or `None` if it does not exist.
    pub(super) fn facts(&self, id: &ObjectName) -> Option<Arc<PlacementFacts>> {
        self.placements.get(id).and_then(PlacementState::facts)
    }

    /// Returns the placements that changed since the last call.
    pub(super) fn take_changed(&mut self) -> BTreeSet<ObjectName> {
        std::mem::take(&mut self.changed_placements)
    }

    pub(super) fn observe_placement(&mut self, event: Seen<Placement>) {
        match event {
            Seen::Listing => self.known_placements.begin(),
            Seen::Item(placement) | Seen::Changed(placement) => self.placement_seen(&placement),
            Seen::Gone(placement) => self.placement_gone(&ObjectName::of(&placement.metadata)),
            Seen::Listed => {
                for id in self.known_placements.complete() {
                    self.placement_gone(&id);
                }
            }
        }
    }

    pub(super) fn observe_decision(&mut self, event: Seen<PlacementDecision>) {
        match event {
            Seen::Listing => self.known_decisions.begin(),
            Seen::Item(decision) | Seen::Changed(decision) => self.decision_changed(&decision),
            Seen::Gone(decision) => self.decision_gone(&ObjectName::of(&decision.metadata)),
            Seen::Listed => {
                for id in self.known_decisions.complete() {
                    self.decision_gone(&id);
                }
            }
        }
    }

    fn placement_changed(&mut self, placement: &ObjectName) {
        if self
            .placements
            .get(placement)
            .is_some_and(|p| p.exists.is_none() && p.decisions.is_empty())
        {
            self.placements.remove(placement);
        }
        self.changed_placements.insert(placement.clone());
    }

    fn decision_changed(&mut self, decision: &PlacementDecision) {
        let id = ObjectName::of(&decision.metadata);
        self.known_decisions.seen(&id);
        let labels = decision.metadata.labels.as_ref();
        let Some(placement) = labels.and_then(|labels| labels.get(names::PLACEMENT_LABEL)) else {
            return self.decision_gone(&id); // the label may have been there before
        };
        let placement = ObjectName {
            namespace: id.namespace.clone(),
            name: placement.clone(),
        };
        if self
            .decision_of
            .get(&id)
            .is_some_and(|before| *before != placement)
        {
            self.decision_gone(&id);
            self.known_decisions.seen(&id);
        }
        let decision = Decision::read(decision);
        let state = self.placements.entry(placement.clone()).or_default();
        let before = state.decisions.insert(id.name.clone(), decision);
        let same = before.as_ref() == state.decisions.get(&id.name);
        self.decision_of.insert(id, placement.clone());
        if !same {
            self.placement_changed(&placement);
        }
    }

    fn decision_gone(&mut self, id: &ObjectName) {
        self.known_decisions.gone(id);
        let Some(placement) = self.decision_of.remove(id) else {
            return;
        };
        if let Some(state) = self.placements.get_mut(&placement) {
            state.decisions.remove(&id.name);
        }
        self.placement_changed(&placement);
    }

    fn placement_seen(&mut self, placement: &Placement) {
        let id = ObjectName::of(&placement.metadata);
        self.known_placements.seen(&id);
        let status = placement.status.clone().unwrap_or_default();
        let selected = u32::try_from(status.number_of_selected_clusters).unwrap_or(0);
        let exists = Some((selected, status.decision_groups.len()));
        let state = self.placements.entry(id.clone()).or_default();
        if state.exists != exists {
            state.exists = exists;
            self.placement_changed(&id);
        }
    }

    fn placement_gone(&mut self, id: &ObjectName) {
        self.known_placements.gone(id);
        if let Some(state) = self.placements.get_mut(id) {
            state.exists = None;
        }
        self.placement_changed(id);
    }
}
