//! The release that a command has started, and that its `--wait` is about.

use muster_api::set::ManifestWorkReplicaSet;
use muster_ctl::steering::failure::failure;
use muster_fleet::release::{Releases, RevisionId, State, undone_to};
use muster_fleet::replicaset::{revision_hash, written_hash};

/// Recognizes a release in the later states of its set.
#[derive(Debug)]
pub(crate) struct OwnRelease {
    /// The hub numbers the release later, and may yet add snapshots of Secrets to its revision.
    written: Option<[u8; 32]>,
    /// The last release before the command.
    earlier: Option<u32>,
    /// Its revision, once the hub has stored that. A rotated Secret then makes another.
    revision: Option<RevisionId>,
    /// Whether it was seen to have failed, so that a retry is another release.
    has_failed: bool,
}

impl OwnRelease {
    /// Takes the set as the command has written it.
    pub(crate) fn new(set: &ManifestWorkReplicaSet) -> Self {
        Self {
            written: written_hash(set).ok(),
            earlier: Releases::read(set.metadata.annotations.as_ref()).map(|it| it.current.number),
            revision: None,
            has_failed: false,
        }
    }

    /// Says what has replaced the release, if anything has.
    pub(super) fn successor(&mut self, set: &ManifestWorkReplicaSet) -> Option<String> {
        let revision = revision_hash(set).ok()?;
        let has_failed = failure(set, &revision).is_some();
        let was_marked = std::mem::replace(&mut self.has_failed, has_failed);
        let id = RevisionId::of(&revision);
        let is_same =
            written_hash(set).ok() == self.written && self.revision.is_none_or(|it| it == id);
        let stored = Releases::read(set.metadata.annotations.as_ref()).map(|it| it.current);
        if is_same && (has_failed || !was_marked) {
            if stored.is_some_and(|it| it.revision == id && Some(it.number) > self.earlier) {
                self.revision = Some(id);
            }
            return None;
        }
        let name = stored.map_or_else(
            || "another release".to_owned(),
            |it| {
                let is_stored = it.revision == id && (it.state == State::Failed) == has_failed;
                format!("release {}", it.number.saturating_add((!is_stored).into()))
            },
        );
        Some(match undone_to(&set.metadata, &revision) {
            _ if is_same => format!("{name}, a retry"),
            Some(_) => format!("{name}, an undo"),
            None => name,
        })
    }
}

/// Says that a set's release had failed before the command, if it had.
pub(crate) fn earlier_failure(set: &ManifestWorkReplicaSet) -> Option<String> {
    let time = failure(set, &revision_hash(set).ok()?)?.time;
    let name = set.metadata.name.as_deref().unwrap_or_default();
    let namespace = set.metadata.namespace.as_deref().unwrap_or_default();
    Some(format!(
        "this failure is an earlier one, from {time:.0}, and nothing was tried again: \
         run muster rollout retry {name} -n {namespace}"
    ))
}
