//! The changes of a release's state.
//!
//! ```text
//!                    ┌────────────────┬─► Complete ──undo──┐
//! start ─► Rolling ──┼─► Replaced ────┤                    ▼
//!             ▲      └────────────────┴─────────────────► Failed ─► its clusters go back
//!             └────── they recover, and have no way back ──┘
//! ```

use std::collections::{BTreeMap, BTreeSet};

use super::adoption::adopt;
use super::annotations::{Cause, Failure, UndoOrder};
use super::change::{Change, Expiry, Request, Spec};
use super::clusters::{Review, RolloutResult};
use super::identity::RevisionId;
use super::judging::Clusters;
use super::record::{MAX_LISTED, Release, Releases, State, Undo};
use super::target::{Move, Target};

/// How many failed releases keep their reason in the record.
const MAX_REASONS: usize = 10;

/// Returns the next change of a set's record, if one is due. The caller stores it, and asks again.
pub fn next_change(
    stored: Option<&Releases>,
    request: &Request<'_>,
    clusters: &mut impl Clusters,
) -> Option<Change> {
    let seen = clusters.seen();
    let Some(stored) = stored.filter(|it| !it.is_behind(seen, request.failure.is_some())) else {
        return adopt(stored, request, clusters);
    };
    let mut next = Next {
        record: stored,
        request,
        clusters,
    };
    // An abort and a result come first, because they count even if another release follows at once.
    let (mut releases, expiry, holds_works) =
        if let Some((releases, expiry)) = next.abort().or_else(|| next.judge()) {
            (releases, expiry, true)
        } else {
            let passed = next.pass();
            next.record = passed.as_ref().unwrap_or(stored);
            match (next.start().or_else(|| next.fill()), &passed) {
                (Some((releases, expiry)), _) => (releases, expiry, true),
                (None, Some(passed)) => (passed.clone(), Expiry::Nothing, false),
                (None, None) if stored.has_mark(request) => return None,
                (None, None) => (stored.clone(), Expiry::Nothing, true),
            }
        };
    // A retry that has come meanwhile must outlast this change.
    let is_retried = stored.is_retried(request) && releases.current.number == stored.current.number;
    let mut failure = None;
    if !is_retried {
        (releases.marked, failure) = releases.mark(request);
    }
    // So must the abort of a release that has not started.
    let next = request.spec.map(|it| it.revision);
    let next = next.filter(|it| *it != stored.current.revision && stored.marked != Some(*it));
    let early = (request.failure).filter(|it| next.is_some_and(|next| it.is_of(next)));
    let failure = failure.or_else(|| early.cloned());
    Some(Change {
        releases,
        failure,
        expiry,
        holds_works,
    })
}

type Step = Option<(Releases, Expiry)>;

struct Next<'a, C> {
    record: &'a Releases,
    request: &'a Request<'a>,
    clusters: &'a mut C,
}

impl<C: Clusters> Next<'_, C> {
    fn abort(&self) -> Step {
        let current = &self.record.current;
        // The command also notes an abort on the revision, which outlasts a replacement of the set.
        let stored = self.clusters.history().get(current.revision);
        let noted = stored.and_then(|it| it.failure.as_deref());
        let noted = noted.filter(|it| it.by.is_some() && it.release == Some(current.number));
        let marked = self.request.failure.filter(|it| it.is_of(current.revision));
        let failure = marked.or(noted).filter(|_| !current.is_return())?;
        let goes_back = failure.rollback || self.request.rolls_back;
        let is_due = match current.state {
            State::Rolling => true,
            State::Failed => goes_back && !current.goes_back,
            State::Complete | State::Replaced => false,
        };
        is_due.then(|| self.fail(current, failure))
    }

    /// Takes the results of the releases that clusters are on their way to.
    fn judge(&mut self) -> Step {
        let (record, now) = (self.record, self.request.now);
        let current = &record.current;
        match current.state {
            State::Rolling => match self.clusters.result() {
                Some(RolloutResult::Complete { stages, skipped }) => {
                    let mut next = record.clone();
                    next.current.state = State::Complete;
                    next.current.stages.extend(stages);
                    next.skipped = skipped.into_iter().collect();
                    next.trim_details();
                    return Some((next, Expiry::Nothing));
                }
                Some(RolloutResult::Failed { cause, waves }) => {
                    let failure = Failure {
                        waves,
                        ..Failure::new(current.revision, cause, now)
                    };
                    return Some(self.fail(current, &failure));
                }
                None => {}
            },
            State::Failed if self.has_recovered() => {
                let mut next = record.clone();
                let own = &mut next.current;
                (own.state, own.goes_back, own.failure) = (State::Rolling, false, None);
                return Some((next, Expiry::Nothing));
            }
            _ => {}
        }
        let (number, review) = self.clusters.review()?;
        let release = record.get(number)?;
        Some(match review {
            Review::Failed(cause) => {
                self.fail(release, &Failure::new(release.revision, cause, now))
            }
            Review::Passed {
                stages,
                is_complete,
            } => {
                let mut next = record.clone();
                for it in next.all_mut().filter(|it| it.number == number) {
                    it.stages.extend(stages.iter().cloned());
                    it.state = if is_complete {
                        State::Complete
                    } else {
                        it.state
                    };
                }
                (next, Expiry::Nothing)
            }
        })
    }

    /// Without a stable release there is no way back, so a failure ends when its cause does.
    fn has_recovered(&mut self) -> bool {
        let (record, current) = (self.record, &self.record.current);
        let failure = current.failure.as_ref().filter(|it| it.by.is_none());
        let is_stranded = current.goes_back
            && !record.is_inherited
            && record.newest_stable(self.clusters.history()).is_none();
        let cluster = failure.and_then(|it| it.cluster.as_deref());
        is_stranded && cluster.is_some_and(|it| self.clusters.has_recovered(it))
    }

    /// Notes the stages that the current release has got through since the last change.
    fn pass(&mut self) -> Option<Releases> {
        let stages = self.clusters.newly_passed();
        (!stages.is_empty()).then(|| {
            let mut next = self.record.clone();
            next.current.stages.extend(stages);
            next
        })
    }

    fn start(&self) -> Step {
        let (record, request) = (self.record, self.request);
        let (current, spec) = (&record.current, request.spec?);
        if request.awaits_undo {
            return None;
        }
        if let Some(order) = request.undo.filter(|it| it.from == current.number)
            && let Some(started) = self.undo(order, &spec)
        {
            return Some(started);
        }
        let is_retry = record.is_retried(request);
        if let Some(mut remade) = request.remade.filter(|_| !is_retry) {
            // With the same manifests, the new release continues the undo.
            remade.manifests = current.manifests;
            return Some((self.release(&remade), Expiry::Nothing));
        }
        if !is_retry && record.bars(spec.revision, spec.manifests) {
            // The values of Secrets and the restarts go on, with the manifests that work.
            let refreshed = request.refreshed?;
            let mut failed = record.all().take_while(|it| it.state == State::Failed);
            let is_tried = failed.any(|it| it.revision == refreshed.revision);
            let is_new = !is_tried && current.revision != refreshed.revision;
            return is_new.then(|| (self.release(&refreshed), Expiry::OtherApprovals));
        }
        if !is_retry && current.revision == spec.revision {
            return None;
        }
        let mut next = self.release(&spec);
        if current.manifests != spec.manifests || is_retry {
            next.barred.clear();
        }
        let expiry = if current.revision == spec.revision {
            Expiry::AllApprovals
        } else {
            Expiry::OtherApprovals
        };
        Some((next, expiry))
    }

    fn undo(&self, order: UndoOrder, spec: &Spec<'_>) -> Step {
        let listed = Releases::listed(Some(self.record), self.clusters.history());
        let to = listed.iter().find(|it| it.number == order.to)?;
        // A GitOps tool may have put the undone manifests back already.
        let is_in_spec = spec.manifests == to.manifests || spec.revision == to.revision;
        let wanted = if is_in_spec {
            *spec
        } else {
            Spec {
                manifests: to.manifests,
                ..self.request.overtaken?
            }
        };
        // If only a referenced Secret has changed since, its present value is still on trial.
        let mut later = self.record.all().take_while(|it| it.number > to.number);
        let is_on_trial = wanted.revision != to.revision
            && later
                .clone()
                .any(|it| it.revision == wanted.revision && !it.is_proven())
            && later.all(|it| it.manifests == to.manifests);
        let is_return = to.is_proven() && !is_on_trial;
        if !is_in_spec && !is_return {
            return None;
        }
        let mut next = self.release(&wanted);
        next.current.undo = Some(Undo {
            from: order.from,
            to: to.number,
            is_return,
        });
        next.current.stages = to.stages.iter().filter(|_| is_return).cloned().collect();
        let user = self.request.user.map(|it| format!(" by {it}"));
        let cause = Cause {
            reason: format!(
                "undone{} in release {}",
                user.unwrap_or_default(),
                next.current.number
            ),
            cluster: None,
        };
        let later = next.log.iter_mut().flatten();
        for it in later.filter(|it| is_return && it.number > to.number) {
            let has_same_manifests = it.manifests == wanted.manifests;
            if has_same_manifests && (it.state == State::Complete || it.revision == wanted.revision)
            {
                continue;
            }
            next.barred.insert(it.manifests);
            (it.state, it.goes_back) = (State::Failed, true);
            let undone = || Failure::new(it.revision, cause.clone(), self.request.now);
            it.failure = it.failure.take().or_else(|| Some(undone()));
        }
        next.barred
            .retain(|it| ![wanted.manifests, wanted.revision].contains(it));
        Some((next, Expiry::AllApprovals))
    }

    /// Returns the record with a new current release.
    fn release(&self, spec: &Spec<'_>) -> Releases {
        let (mut next, request) = (self.record.clone(), self.request);
        let number = next.next_number();
        let mut release = Release {
            time: request.time,
            essentials: spec.recorded(),
            ..Release::new(number, spec.revision, spec.manifests)
        };
        // It takes the clusters of an unfinished or failed release over, and is judged by them.
        let same = next.all().find(|it| it.revision == spec.revision);
        if let Some(same) = same.filter(|it| it.state != State::Complete) {
            release.since = Some(same.since).filter(|it| *it > 0).unwrap_or(same.number);
        }
        let mut previous = std::mem::replace(&mut next.current, release);
        if previous.state == State::Rolling {
            previous.state = State::Replaced;
            if previous.manifests == spec.manifests && previous.is_return() {
                next.current.undo = previous.undo;
                next.current.stages.clone_from(&previous.stages);
            }
        }
        previous.failure = previous.failure.map(Failure::without_waves);
        next.log.get_or_insert_default().push(previous);
        (next.is_safe, next.is_inherited, next.restored) = (request.is_safe, false, None);
        (next.is_rebuilt, next.floor) = (false, 0);
        if let Some(configs) = spec.configs {
            next.configs = Some(configs.continuing(next.configs.as_ref()));
        }
        self.trim(&mut next);
        next
    }

    /// Drops the releases that are too old to list, unless a cluster or a stage needs them.
    fn trim(&self, next: &mut Releases) {
        next.trim_details();
        let oldest = next.all().nth(MAX_LISTED).map_or(0, |it| it.number);
        let history = self.clusters.history();
        // Writes of the previous one may be under way, and its revision may be yet to come.
        let previous = self.record.current.number;
        let is_old = |it: &Release| {
            it.number < previous && (it.number < oldest || history.lacks(it.revision))
        };
        if !next.all().any(is_old) {
            return;
        }
        let positions = self.clusters.all().into_iter().filter_map(|it| it.position);
        let pins = positions.flat_map(|it| it.mark.before.into_iter().chain([it.pin()]));
        let used = pins
            .filter_map(|it| next.release_of(it))
            .chain(next.needed());
        let used: BTreeSet<_> = used.map(|it| it.number).collect();
        let log = next.log.get_or_insert_default();
        log.retain(|it| !is_old(it) || used.contains(&it.number));
        log.drain(..log.len().saturating_sub(4 * MAX_LISTED));
    }

    /// Adds what the record lacks of a release that another hub has started.
    fn fill(&self) -> Step {
        let current = &self.record.current;
        let spec = self.request.spec.or(self.request.stored);
        let spec = spec.filter(|it| it.revision == current.revision)?;
        let essentials = spec.essentials.filter(|_| current.essentials.is_none());
        let lacks_configs = self.record.configs.is_none() && current.state == State::Complete;
        let configs = spec.configs.filter(|_| lacks_configs);
        (essentials.is_some() || configs.is_some()).then(|| {
            let mut next = self.record.clone();
            next.current.essentials = spec.recorded();
            next.configs = next.configs.or(configs.cloned());
            (next, Expiry::Nothing)
        })
    }

    /// Fails a release, and with it the unfinished ones that have the same manifests.
    fn fail(&self, release: &Release, failure: &Failure) -> (Releases, Expiry) {
        let mut next = self.record.clone();
        let goes_back = failure.rollback || self.request.rolls_back;
        let floor = next.last_complete().map_or(0, |it| it.number);
        let shares_fate = |it: &Release| {
            it.manifests == release.manifests
                && it.number > floor
                && it.state != State::Complete
                && (!it.is_return() || it.revision == release.revision)
        };
        for it in next.all_mut() {
            if it.number == release.number || shares_fate(it) {
                (it.state, it.goes_back) = (State::Failed, it.goes_back || goes_back);
                it.failure = Some(Failure {
                    template: it.revision.to_string(),
                    ..failure.clone().without_waves()
                });
            }
        }
        let has_ended = self.record.current != next.current;
        if has_ended {
            next.note_failure(Some(failure));
            let is_stranded = next.newest_stable(self.clusters.history()).is_none();
            if is_stranded && failure.by.is_none() {
                // New values of a Secret may be the cure.
                next.barred.clear();
            }
        }
        next.trim_details();
        next.restored = self.most_common_target(&next);
        // A consent that has come with another revision is for the next release.
        let is_wanted = (self.request.spec).is_some_and(|it| it.revision == next.current.revision);
        let expiry = if has_ended && is_wanted {
            Expiry::Consent
        } else {
            Expiry::Nothing
        };
        (next, expiry)
    }

    /// Returns the release that most clusters get which leave the current one.
    fn most_common_target(&self, next: &Releases) -> Option<u32> {
        let history = self.clusters.history();
        let newest = next.newest_stable(history);
        let newest = newest.filter(|_| next.current.goes_back)?;
        let mut counts = BTreeMap::<_, usize>::new();
        for cluster in self.clusters.all() {
            if let Target::Other { pin, cause, .. } = next.target(&cluster, history)
                && matches!(cause, Move::Back | Move::BackAtOnce)
            {
                *counts.entry(pin.release).or_default() += 1;
            }
        }
        let most = counts.into_iter().max_by_key(|it| it.1).map(|it| it.0);
        let known = self.record.restored.and_then(|it| next.get(it));
        let known = known.filter(|it| it.state != State::Failed);
        let fallback = known.or(next.last_complete()).unwrap_or(newest);
        Some(most.unwrap_or(fallback.number))
    }
}

impl Releases {
    /// Keeps the manifests of the current release, which has failed, from returning unasked.
    pub(super) fn note_failure(&mut self, failure: Option<&Failure>) {
        self.current.failure = failure.map(|it| Failure {
            template: self.current.revision.to_string(),
            ..it.clone()
        });
        self.marked = Some(self.current.revision);
        let manifests = self.current.manifests;
        if self.last_complete().map(|it| it.manifests) != Some(manifests) {
            self.barred.insert(manifests);
        }
    }

    fn trim_details(&mut self) {
        let needed: Vec<_> = self.needed().map(|it| it.number).collect();
        let mut reasons = 0;
        for it in self.all_mut().skip(1) {
            it.essentials.take_if(|_| !needed.contains(&it.number));
            reasons += usize::from(it.failure.is_some());
            it.failure.take_if(|_| reasons > MAX_REASONS);
        }
    }

    /// Returns whether a user has removed the mark of a failure from the spec.
    fn is_retried(&self, request: &Request<'_>) -> bool {
        let spec = request.spec.map(|it| it.revision);
        request.failure.is_none() && self.marked.is_some() && self.marked == spec
    }

    /// Returns the revision that the mark of a failure must name, and whether that is the spec's.
    fn to_mark(&self, request: &Request<'_>) -> Option<(RevisionId, bool)> {
        match request.spec {
            Some(spec) => {
                (self.bars(spec.revision, spec.manifests)).then_some((spec.revision, true))
            }
            None => (self.current.state == State::Failed).then_some((self.current.revision, false)),
        }
    }

    fn has_mark(&self, request: &Request<'_>) -> bool {
        match (self.to_mark(request), request.failure) {
            (Some((revision, is_spec)), Some(mark)) => {
                mark.is_of(revision) && self.marked == is_spec.then_some(revision)
            }
            (wanted, mark) => wanted.is_none() && mark.is_none() && self.marked.is_none(),
        }
    }

    /// Returns the values of [`Self::marked`] and of the annotation.
    fn mark(&self, request: &Request<'_>) -> (Option<RevisionId>, Option<Failure>) {
        let Some((revision, is_spec)) = self.to_mark(request) else {
            return (None, None);
        };
        let manifests = request.spec.map(|it| it.manifests);
        let mut own = (self.all()).filter(|it| {
            it.state == State::Failed
                && (it.revision == revision || Some(it.manifests) == manifests)
        });
        let failure = own.find_map(|it| it.failure.clone()).unwrap_or_else(|| {
            let cause = Cause {
                reason: "these manifests have failed before".to_owned(),
                cluster: None,
            };
            Failure::new(revision, cause, request.now)
        });
        let failure = Failure {
            template: revision.to_string(),
            ..failure
        };
        (is_spec.then_some(revision), Some(failure))
    }
}
