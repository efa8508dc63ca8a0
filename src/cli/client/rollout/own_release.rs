//! The release that a command has started, and that its `--wait` is about.

use std::time::Duration;

use muster_api::set::ManifestWorkReplicaSet;
use muster_ctl::steering::failure::failure;
use muster_ctl::target::Target;
use muster_fleet::release::{Failure, Releases, RevisionId, State, UndoOrder};
use muster_fleet::replicaset::{Progress, manifests_hash, revision_hash, written_hash};

/// How long a command waits for the hub to number its release, and how soon it first looks again.
const START_TIMEOUT: Duration = Duration::from_secs(3);
const FIRST_INTERVAL: Duration = Duration::from_millis(4);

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
        let record = Releases::read(set.metadata.annotations.as_ref());
        let next = record.as_ref().map_or(1, Releases::next_number);
        let stored = record.map(|it| it.current);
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
                format!("release {}", if is_stored { it.number } else { next })
            },
        );
        let manifests = manifests_hash(set).ok().map(|it| RevisionId::of(&it));
        let undo = UndoOrder::read(set.metadata.annotations.as_ref());
        Some(match undo.filter(|it| Some(it.manifests) == manifests) {
            _ if is_same => format!("{name}, a retry"),
            Some(_) => format!("{name}, an undo"),
            None => name,
        })
    }
}

/// Waits for the hub to take the spec that a command has `written`. Returns the set as it was last seen, and
/// the number of the release with that spec. A spec that is refused, undone or replaced at once has none.
pub(crate) async fn started(
    target: &Target,
    written: &ManifestWorkReplicaSet,
) -> (ManifestWorkReplicaSet, Option<u32>) {
    let (mut set, own) = (written.clone(), written_hash(written).ok());
    let (end, mut interval) = (tokio::time::Instant::now() + START_TIMEOUT, FIRST_INTERVAL);
    loop {
        let record = Releases::read(set.metadata.annotations.as_ref());
        let revision = revision_hash(&set).ok().map(|it| RevisionId::of(&it));
        let current = record.as_ref().map(|it| &it.current);
        let is_retried = record.iter().any(|it| it.marked.is_some())
            && Failure::read(set.metadata.annotations.as_ref()).is_none();
        let current = current.filter(|it| Some(it.revision) == revision && !is_retried);
        if written_hash(&set).ok() != own {
            return (written.clone(), None);
        } else if current.is_some()
            || record
                .iter()
                .any(|it| it.marked.is_some() && it.marked == revision && !is_retried)
            || Progress::from_set(&set) == Progress::Failed
            || tokio::time::Instant::now() > end
        {
            let number = current.map(|it| it.number);
            return (set, number);
        }
        tokio::time::sleep(interval).await;
        interval = interval.saturating_mul(2).min(START_TIMEOUT / 12);
        set = target.get().await.unwrap_or(set);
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
