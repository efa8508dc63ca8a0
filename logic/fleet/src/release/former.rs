//! The record of version 0.5, which is converted when a hub first reads it.
//!
//! Its users knew the numbers of revisions, so those become the numbers of the earlier releases.

use serde::Deserialize;

use super::identity::RevisionId;
use super::record::{Release, Releases, State};
use crate::blueprint::Essentials;

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
struct Complete {
    revision: RevisionId,
    manifests: RevisionId,
    essentials: Option<Essentials>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Unfinished {
    revision: RevisionId,
    state: State,
    #[serde(default)]
    goes_back: bool,
}

/// The fields that only such a record has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Former {
    first: u32,
    restored: Option<RevisionId>,
    complete: Option<Complete>,
    unfinished: Vec<Unfinished>,
}

/// Converts a record. `stored` has a release for each revision of the set, oldest first.
pub(super) fn convert(record: &Releases, mut stored: Vec<Release>) -> Releases {
    let (former, mut current) = (&record.former, record.current.clone());
    for release in &mut stored {
        let revision = release.revision;
        if let Some(it) = former.unfinished.iter().find(|it| it.revision == revision) {
            (release.state, release.goes_back) = (it.state, it.goes_back);
        }
        if let Some(it) = former.complete.iter().find(|it| it.revision == revision) {
            (release.state, release.goes_back) = (State::Complete, false);
            release.manifests = it.manifests;
            release.essentials.clone_from(&it.essentials);
        }
    }
    // If the revision was complete before, the clusters that have had it since then keep that release.
    let was_complete = (former.complete.iter()).any(|it| it.revision == current.revision);
    if !was_complete || current.state == State::Complete {
        let own = stored.iter().find(|it| it.revision == current.revision);
        current.number = current.number.max(own.map_or(0, |it| it.number));
        stored.retain(|it| it.revision != current.revision);
    }
    let number = current
        .number
        .max(stored.last().map_or(0, |it| it.number) + 1);
    (current.number, current.since) = (number, former.first.max(1));
    let restored = (stored.iter()).rfind(|it| Some(it.revision) == former.restored);
    Releases {
        restored: restored.map(|it| it.number),
        current,
        log: Some(stored),
        is_inherited: true,
        former: Former::default(),
        ..record.clone()
    }
}
