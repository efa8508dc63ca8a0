//! Status inputs that come from the hub itself rather than from placements or works.

use std::collections::BTreeSet;

use muster_api::blockers::{Blocker, BlockerReason};

use super::status::phrases::REVISIONS_NOT_KEPT;
use super::status::problems::one_line;

/// The deletion state and write errors of a set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HubState {
    /// The set is being deleted.
    pub deleting: bool,
    /// Number of works that the hub's API server refused.
    pub refused: usize,
    /// Cluster and error message of the first refused work.
    pub first_refused: Option<(String, String)>,
    /// The clusters of the refused works.
    pub refused_clusters: BTreeSet<String>,
    /// For a client, the clusters whose works the hub has named as outdated.
    pub outdated: BTreeSet<String>,
    /// Why revisions cannot be stored.
    pub revision_error: Option<String>,
    /// Other errors in maintaining the revision history.
    pub revisions: Vec<String>,
    /// The clusters for whose works the store has no room.
    pub no_room: Option<Blocker>,
}

impl HubState {
    /// Formats the refused writes of works, if there are any.
    pub(super) fn refusals(&self) -> Option<String> {
        let (cluster, text) = self.first_refused.as_ref()?;
        let more = if self.refused > 1 {
            format!(", and {} more", self.refused - 1)
        } else {
            String::new()
        };
        Some(format!("cluster {cluster}: {}{more}", one_line(text)))
    }

    pub(super) fn revision_blocker(&self) -> Option<Blocker> {
        let message = format!(
            "{REVISIONS_NOT_KEPT}: {}",
            one_line(self.revision_error.as_ref()?)
        );
        Some(Blocker::new(BlockerReason::RevisionsNotKept, message))
    }

    /// Formats the errors, if any, for the status message.
    pub(super) fn text(&self, barred: impl Iterator<Item = String>) -> Option<String> {
        let mut all = Vec::from_iter(self.refusals());
        all.extend(self.no_room.iter().map(|it| it.message.clone()));
        all.extend(self.revision_blocker().map(|it| it.message));
        all.extend(self.revisions.iter().cloned().chain(barred));
        (!all.is_empty()).then(|| all.join("; "))
    }
}
