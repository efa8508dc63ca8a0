//! The placements that a set had before `muster apply` changed its selection.

use std::collections::BTreeMap;

use crate::replicaset::ReplicaSet;

/// Annotation on a set: the names of the placements that it had before `muster apply` changed its
/// selection, with commas. It lasts while a removal by that change can be cancelled.
pub const FORMER_PLACEMENTS_ANNOTATION: &str = "muster.dev/former-placements";

/// Returns the former placements of a set with these annotations.
pub fn former_placements(annotations: Option<&BTreeMap<String, String>>) -> Vec<&str> {
    let text = annotations.and_then(|it| it.get(FORMER_PLACEMENTS_ANNOTATION));
    let names = text.into_iter().flat_map(|it| it.split(','));
    names.filter(|it| !it.is_empty()).collect()
}

impl ReplicaSet {
    /// Returns whether a cluster that is not selected still has the work of a former placement.
    pub(crate) fn leaves_former_placement(&self) -> bool {
        let mut deselected = (self.orphans.iter()).filter(|it| !self.is_selected(&it.cluster));
        deselected.any(|key| self.work(key).is_some_and(|it| !it.deleting))
    }
}
