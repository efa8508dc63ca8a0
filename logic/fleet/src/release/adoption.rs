//! The first record of a set. The set may be new, another hub may have rolled it out, or a user may
//! have replaced its annotations.

use std::collections::BTreeSet;

use super::change::{Change, Expiry, Request, Spec};
use super::clusters::History;
use super::former::{Former, convert};
use super::judging::Clusters;
use super::record::{Release, Releases, State};

/// Returns the record that describes what the clusters have, so that it moves none of them. Returns
/// `None` while that depends on revisions that the hub has not read.
///
/// A release that has failed starts as rolling. Its mark fails it in the next change.
pub(super) fn adopt(
    record: Option<&Releases>,
    request: &Request<'_>,
    clusters: &impl Clusters,
) -> Option<Change> {
    let (history, seen) = (clusters.history(), clusters.seen());
    let is_behind = record.is_some_and(|it| it.lacks(seen, request.failure.is_some()));
    if let Some(record) = record.filter(|_| !is_behind) {
        let has_listed = matches!(history, History::Known(_));
        if !has_listed && (*history == History::Pending || record.current.goes_back) {
            return None;
        }
        let mut releases = convert(record, Releases::listed(None, history));
        if releases.current.state == State::Failed {
            releases.note_failure(request.failure);
        }
        return Some(Change::new(releases, request.failure.cloned()));
    }
    // Without a spec that the hub accepts, only the revisions can replace a record that is lost.
    let spec = request.spec;
    if spec.is_none() && (seen.number == 0 || history.all().next().is_none()) {
        return None;
    }
    let wanted = spec.map(|it| it.revision);
    let positions = clusters.all().into_iter().filter_map(|it| it.position);
    let running: BTreeSet<_> = positions.map(|it| it.revision).collect();
    let failed = request.failure.and_then(|it| it.template.parse().ok());
    if running.is_empty() && failed.is_none() {
        return Some(first(&spec?, request, seen.number));
    }
    if *history == History::Pending || *history == History::Unreadable && failed == wanted {
        return None;
    }
    let mut log = Releases::listed(None, history);
    // If the record is lost, the mark of a failure went with it.
    let lost = (log.last()).filter(|it| seen.number > 0 && it.state != State::Complete);
    let failure = (request.failure.cloned()).or(lost.and_then(|it| it.failure.clone()));
    let failed = failure.as_ref().and_then(|it| it.template.parse().ok());
    let revision = failed.or(log.last().map(|it| it.revision));
    let revision = revision.or(wanted)?;
    let own = log.iter().position(|it| it.revision == revision);
    let own = own.map(|at| log.remove(at));
    let is_complete = failed.is_none()
        && match &own {
            Some(own) => own.state == State::Complete,
            // Without revisions, nothing shows that a rollout is under way but the works.
            None => running.iter().all(|it| *it == revision),
        };
    let mut current = own.unwrap_or_else(|| Release::new(0, revision, revision));
    let is_next = seen.has_ended && !is_complete && failure.is_none();
    let after = log.last().map_or(0, |it| it.number) + 1;
    // A release that the record and its revision agree on keeps its number.
    let recorded = record.filter(|it| it.log.is_some());
    let recorded = recorded.and_then(|it| it.get(current.number));
    let keeps_number = recorded.is_some_and(|it| it.revision == revision)
        && (after..seen.number).contains(&current.number);
    if !keeps_number {
        let lowest = after.max(seen.number.saturating_add(is_next.into()));
        current.number = current.number.max(lowest);
    }
    (current.since, current.failure) = (1, None);
    current.state = if is_complete {
        State::Complete
    } else {
        State::Rolling
    };
    let is_wanted = wanted == Some(revision);
    if let Some(spec) = spec.filter(|_| is_wanted) {
        (current.manifests, current.essentials) = (spec.manifests, spec.recorded());
    }
    for release in log.iter_mut().filter(|it| it.state == State::Failed) {
        release.goes_back = seen.number > 0 && request.rolls_back;
    }
    // Manifests that have failed right before the last ones may have been undone.
    let other = log.iter().rfind(|it| it.manifests != current.manifests);
    let undone = other.filter(|it| it.state == State::Failed && failed.is_none());
    let releases = Releases {
        barred: undone.iter().map(|it| it.manifests).collect(),
        current,
        log: Some(log),
        floor: if keeps_number { seen.number } else { 0 },
        is_safe: request.is_safe && (is_wanted || spec.is_none()),
        is_inherited: true,
        // A record of the former form shows that the works are those of an earlier hub.
        is_rebuilt: seen.number > 0 && record.is_none_or(|it| it.log.is_some()),
        marked: None,
        restored: None,
        configs: None,
        skipped: [].into(),
        former: Former::default(),
    };
    Some(Change {
        // The approvals in an old copy of the set are as old as its record.
        expiry: match (is_behind, is_wanted) {
            (true, _) => Expiry::AllApprovals,
            (_, true) => Expiry::OtherApprovals,
            _ => Expiry::Nothing,
        },
        ..Change::new(releases, failure)
    })
}

/// Returns the record of a set that no cluster has.
fn first(spec: &Spec<'_>, request: &Request<'_>, seen: u32) -> Change {
    let releases = Releases {
        skipped: [].into(),
        current: Release {
            essentials: spec.recorded(),
            time: request.time,
            ..Release::new(seen.saturating_add(1), spec.revision, spec.manifests)
        },
        log: Some(Vec::new()),
        floor: 0,
        is_safe: request.is_safe,
        is_inherited: false,
        is_rebuilt: false,
        barred: BTreeSet::new(),
        marked: None,
        restored: None,
        configs: spec.configs.cloned(),
        former: Former::default(),
    };
    Change {
        expiry: Expiry::OtherApprovals,
        ..Change::new(releases, None)
    }
}
