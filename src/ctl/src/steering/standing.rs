//! Reads what the [steering](Steering) of a set depends on.

use muster_api::set::ManifestWorkReplicaSet;
use muster_contract::freeze;
use muster_fleet::application::secret_prefix;
use muster_fleet::release::{
    Failure, History, Releases, RevisionId, Steering, UndoFacts, UndoOrder,
};
use muster_fleet::replicaset::{
    Pause, Progress, Verdict, former_placements, history, is_paused, manifests_hash,
    pending_removal,
};

use crate::error::CommandError;
use crate::revisions::StoredRevision;
use crate::target::Target;

/// The releases of a set, and what its spec asks for.
#[derive(Debug)]
pub struct Standing {
    pub releases: Option<Releases>,
    pub history: History,
    revision: RevisionId,
    manifests: RevisionId,
    failure: Option<Failure>,
    undo: Option<UndoOrder>,
    is_refused: bool,
}

impl Standing {
    /// Only an undo needs the `revisions`.
    pub fn of(
        target: &Target,
        set: &ManifestWorkReplicaSet,
        revisions: Option<&[StoredRevision]>,
    ) -> Result<Self, CommandError> {
        let annotations = set.metadata.annotations.as_ref();
        let known = revisions.map(|all| all.iter().map(|it| it.0.clone()).collect::<Vec<_>>());
        let manifests = manifests_hash(set).map_err(|error| target.refused(error))?;
        Ok(Self {
            releases: Releases::read(annotations),
            history: known.as_deref().map(history).unwrap_or_default(),
            revision: RevisionId::of(&target.revision(set)?),
            manifests: RevisionId::of(&manifests),
            failure: Failure::read(annotations),
            undo: UndoOrder::read(annotations),
            is_refused: set.status.as_ref().and_then(Verdict::read) == Some(Verdict::Invalid),
        })
    }

    pub const fn steering(&self) -> Steering<'_> {
        Steering {
            releases: self.releases.as_ref(),
            history: &self.history,
            revision: self.revision,
            manifests: self.manifests,
            failure: self.failure.as_ref(),
            undo: self.undo,
            is_refused: self.is_refused,
        }
    }
}

/// Reads what an undo depends on besides the releases.
pub async fn undo_facts(target: &Target, set: &ManifestWorkReplicaSet) -> UndoFacts {
    let annotations = set.metadata.annotations.as_ref();
    let removal = set.status.as_ref().and_then(pending_removal);
    UndoFacts {
        name: target.name.clone(),
        shipped: secret_prefix(&target.name),
        is_held: target.is_held(set).await,
        is_paused: is_paused(annotations),
        is_frozen: Pause::with_freeze(annotations).frozen.contains(freeze::ALL),
        is_leaving: removal.is_some() && !Progress::is_braked(set),
        is_braked: Progress::is_braked(set),
        is_deleted: set.metadata.deletion_timestamp.is_some(),
        has_former_placements: !former_placements(annotations).is_empty(),
    }
}
