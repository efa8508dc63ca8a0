//! The first record of a set. The set may be new, another hub may have rolled it out, or a user may
//! have replaced its annotations.

use super::change::{Change, Expiry, Request};
use super::clusters::{Clusters, History, Stored};
use super::identity::{Pin, RevisionId};
use super::record::{Complete, Release, Releases, State};

/// Returns the record that describes what the clusters have, so that it moves none of them. Returns
/// `None` while that depends on revisions that the hub has not read.
///
/// A release that has failed starts as rolling. Its mark fails it in the next change.
pub(super) fn adopt(request: &Request<'_>, clusters: &impl Clusters) -> Option<Change> {
    let positions = clusters.positions();
    let failed = request.failure.and_then(|it| it.template.parse().ok());
    let is_new = positions.is_empty() && failed.is_none();
    let stored: Vec<&Stored> = match clusters.history() {
        _ if is_new => Vec::new(),
        History::Known(all) => all.values().collect(),
        History::Unreadable if failed != Some(request.revision) => Vec::new(),
        History::Unreadable | History::Pending => return None,
    };
    let id = |it: &Stored| RevisionId::of(&it.hash);
    let newest = stored.iter().max_by_key(|it| it.number);
    // If the record is lost, the mark of a failure went with it.
    let seen = clusters.seen();
    let lost = newest.filter(|it| seen.number > 0 && !it.has_succeeded);
    let failure = request
        .failure
        .or(lost.and_then(|it| it.failure.as_deref()));
    let failed = failure.and_then(|it| it.template.parse().ok());
    let revision = failed.or(newest.map(|it| id(it)));
    let revision = revision.unwrap_or(request.revision);
    let is_complete = match newest {
        _ if is_new || failed.is_some() => false,
        Some(newest) => newest.has_succeeded,
        // Without revisions, nothing shows that a rollout is under way but the works.
        None => positions.iter().all(|it| it.revision == revision),
    };
    let others = stored.iter().filter(|it| id(it) != revision);
    let usable = others.clone().filter(|it| !it.has_failed);
    let last_good = usable.max_by_key(|it| (it.has_succeeded, it.number));
    let is_next = is_new || seen.has_ended && !is_complete && failure.is_none();
    let release = |revision, state| Release {
        number: seen.number.saturating_add(is_next.into()),
        revision,
        state,
        first: 0,
        goes_back: state == State::Failed && seen.number > 0 && request.rolls_back,
        earlier: last_good.map(|it| id(it)),
    };
    let manifests_of = |revision| {
        if revision == request.revision {
            request.manifests
        } else {
            revision
        }
    };
    let succeeded = last_good.filter(|it| it.has_succeeded).map(|it| id(it));
    let complete = is_complete.then_some(revision).or(succeeded);
    let is_used = |it: &RevisionId| positions.iter().any(|position| position.revision == *it);
    let unfinished = others.filter(|it| it.has_failed && !it.has_succeeded);
    let unfinished = unfinished.map(|it| id(it)).filter(is_used);
    let state = if is_complete {
        State::Complete
    } else {
        State::Rolling
    };
    Some(Change {
        releases: Releases {
            current: release(revision, state),
            manifests: manifests_of(revision),
            is_safe: request.is_safe && revision == request.revision,
            essentials: request.essentials_of(revision),
            restored: None,
            complete: complete.map(|revision| Complete {
                pin: Pin {
                    revision,
                    release: 0,
                },
                manifests: manifests_of(revision),
                essentials: request.essentials_of(revision),
                waves: None,
            }),
            unfinished: unfinished.map(|it| release(it, State::Failed)).collect(),
        },
        failure: failure.cloned(),
        expiry: if revision == request.revision {
            Expiry::OtherApprovals
        } else {
            Expiry::Nothing
        },
    })
}
