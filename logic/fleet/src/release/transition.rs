//! The changes of a release's state.
//!
//! ```text
//!                    ┌─► Complete
//! start ─► Rolling ──┼─► Failed ─► its clusters go back
//!                    └─► Replaced
//! ```

use std::collections::BTreeMap;

use super::adoption::adopt;
use super::annotations::Failure;
use super::change::{Change, Expiry, Request};
use super::clusters::{Clusters, History, RolloutResult};
use super::identity::{Pin, RevisionId};
use super::record::{Complete, Release, Releases, State};
use super::target::{Cluster, Target};

/// The most unfinished releases in a record. Each takes about 100 bytes.
const MAX_UNFINISHED: usize = 64;

/// Returns the next change of a set's record, if one is due. The caller stores it, and asks again.
pub fn next_change(
    stored: Option<&Releases>,
    request: &Request<'_>,
    clusters: &mut impl Clusters,
) -> Option<Change> {
    let is_behind =
        stored.is_some_and(|it| it.is_behind(clusters.seen(), request.failure.is_some()));
    let Some(stored) = stored.filter(|_| !is_behind) else {
        // The approvals in an old copy of the set are as old as its record.
        return adopt(request, clusters).map(|it| Change {
            expiry: if is_behind {
                Expiry::AllApprovals
            } else {
                it.expiry
            },
            ..it
        });
    };
    let current = &stored.current;
    let is_wanted = current.revision == request.revision;
    // An abort comes first, because its clusters go back even if another release follows at once.
    if let Some(failure) = request.failure_of(current.revision) {
        let goes_back = failure.rollback || request.rolls_back;
        let is_abort = current.state == State::Rolling;
        if is_abort || current.state == State::Failed && goes_back && !current.goes_back {
            return Some(stored.fail(failure.clone(), request, clusters));
        }
    }
    let is_marked = request.failure_of(current.revision).is_some();
    if !is_wanted || current.state == State::Failed && !is_marked {
        return Some(stored.start(request, clusters));
    }
    let change = |releases| Change {
        releases,
        failure: None,
        expiry: Expiry::Nothing,
    };
    if stored.essentials.is_none() && request.essentials.is_some() {
        let mut known = stored.clone();
        known.essentials = request.essentials_of(current.revision);
        if let Some(complete) = known.complete.as_mut() {
            let own = request.essentials_of(complete.pin.revision);
            complete.essentials = own.or_else(|| complete.essentials.take());
        }
        return Some(Change {
            failure: request.failure.cloned(),
            ..change(known)
        });
    }
    match current.state {
        State::Failed => None,
        // The mark is for another revision, or has come too late.
        _ if request.failure.is_some() => Some(change(stored.clone())),
        State::Complete | State::Replaced => None,
        State::Rolling => Some(match clusters.result()? {
            RolloutResult::Complete { waves } => change(stored.completed(waves)),
            RolloutResult::Failed { cause, waves } => {
                let failure = Failure {
                    waves,
                    ..Failure::new(current.revision, cause, request.now)
                };
                stored.fail(failure, request, clusters)
            }
        }),
    }
}

impl Releases {
    fn start(&self, request: &Request<'_>, clusters: &impl Clusters) -> Change {
        let (mut next, previous) = (self.clone(), &self.current);
        if previous.state != State::Complete {
            let state = match previous.state {
                State::Failed => State::Failed,
                _ => State::Replaced,
            };
            next.unfinished.push(Release {
                state,
                ..previous.clone()
            });
        }
        let number = previous.number.saturating_add(1);
        let same = |it: &Release| it.revision == request.revision;
        let resumed = next.unfinished.iter().position(same);
        let resumed = resumed.map(|at| next.unfinished.remove(at));
        // What every cluster runs cannot fail, unless it has failed before.
        let resumed =
            resumed.filter(|it| it.state == State::Failed || !clusters.all_have(request.revision));
        next.current = Release {
            number,
            revision: request.revision,
            state: State::Rolling,
            first: resumed.as_ref().map_or(number, |it| it.first),
            goes_back: false,
            earlier: resumed.and_then(|it| it.earlier),
        };
        (next.manifests, next.restored) = (request.manifests, None);
        (next.is_safe, next.essentials) =
            (request.is_safe, request.essentials_of(request.revision));
        next.forget_unused(previous.number, clusters);
        let is_retry = previous.revision == request.revision;
        // A restart or a rotated Secret is no request for manifests that have failed.
        let repeats_failure = previous.state == State::Failed
            && !request.is_undo
            && self.manifests == request.manifests
            && self.complete.as_ref().map(|it| it.manifests) != Some(request.manifests);
        let repeated = request.failure_of(previous.revision);
        let repeated = repeated.filter(|_| repeats_failure).map(|it| Failure {
            template: request.revision.to_string(),
            ..it.clone()
        });
        if repeated.is_some() {
            next.current.state = State::Failed;
            (next.current.goes_back, next.restored) = (previous.goes_back, self.restored);
        }
        Change {
            releases: next,
            failure: repeated.or_else(|| request.failure_of(request.revision).cloned()),
            expiry: if is_retry {
                Expiry::AllApprovals
            } else {
                Expiry::OtherApprovals
            },
        }
    }

    /// Drops the releases that no work refers to. Writes of the `previous` one may be under way.
    fn forget_unused(&mut self, previous: u32, clusters: &impl Clusters) {
        if self.unfinished.iter().all(|it| it.number == previous) {
            return;
        }
        let positions = clusters.positions();
        let pins = || {
            let all = positions.iter();
            all.flat_map(|it| it.mark.earlier().chain([it.pin()]))
        };
        let is_used = |it: &Release| it.number == previous || pins().any(|pin| it.covers(pin));
        self.unfinished.retain(is_used);
        let excess = self.unfinished.len().saturating_sub(MAX_UNFINISHED);
        self.unfinished.drain(..excess);
    }

    fn completed(&self, waves: Option<usize>) -> Self {
        let mut next = self.clone();
        next.current.state = State::Complete;
        next.complete = Some(Complete {
            pin: Pin {
                revision: self.current.revision,
                release: self.current.number,
            },
            manifests: self.manifests,
            essentials: self.essentials.clone(),
            waves,
        });
        next
    }

    fn fail(&self, failure: Failure, request: &Request<'_>, clusters: &impl Clusters) -> Change {
        let mut next = self.clone();
        next.current.state = State::Failed;
        next.current.goes_back = failure.rollback || request.rolls_back;
        if next.current.goes_back {
            next.restored = next.most_common_target(clusters);
        }
        Change {
            releases: next,
            failure: Some(failure),
            // A consent that has come with another revision is for the next release.
            expiry: if request.revision == self.current.revision {
                Expiry::Consent
            } else {
                Expiry::Nothing
            },
        }
    }

    /// Returns the revision that most clusters run once the current release has gone back.
    fn most_common_target(&self, clusters: &impl Clusters) -> Option<RevisionId> {
        let history: &History = clusters.history();
        let mut counts = BTreeMap::<_, usize>::new();
        for position in clusters.positions() {
            let cluster = Cluster {
                position: Some(position),
                ..Cluster::default()
            };
            let pin = match self.target(&cluster, history) {
                Target::Earlier { pin, .. } => pin,
                _ => position.pin(),
            };
            if self.state_of(pin) != State::Failed {
                *counts.entry(pin.revision).or_default() += 1;
            }
        }
        let rank = |(revision, count): &(RevisionId, usize)| {
            (*count, Some(*revision) == self.last_complete())
        };
        let most = counts.into_iter().max_by_key(rank);
        most.map(|it| it.0).or_else(|| self.last_complete())
    }
}
