//! Tells the [release](crate::release) what a cluster has, and the writes what it gets.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use muster_api::ClusterName;
use muster_api::constants::CATCH_UP_LABEL;

use super::stages::Place;
use super::transit::Leg;
use super::work_progress::report_of;
use crate::release::{
    Cause, Cluster, Failure, Health, Mark, Move, Pin, Position, Release, Releases, RevisionId,
    State, Stored, Target,
};
use crate::replicaset::inputs::WorkFacts;
use crate::replicaset::parts::has_succeeded;
use crate::replicaset::state::ReplicaSet;
use crate::rollout::{Judgement, RolloutPhase, saturating_add};

/// The value of the catch-up label if the cluster had nothing else before.
const UNKNOWN_TEMPLATE: &str = "unknown";

/// What the works of a cluster are made from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Delivery {
    /// The revision that it gets instead of the template.
    pub(crate) earlier: Option<Stored>,
    /// Whether a work that has another revision may be written.
    pub(crate) is_due: bool,
    /// Why, if that is not its turn.
    pub(crate) cause: Option<Move>,
    /// The mark for its first work.
    pub(crate) mark: Mark,
    /// Whether it goes back.
    pub(crate) is_rollback: bool,
    /// Whether a user has brought the revision back.
    pub(crate) is_undo: bool,
    /// Whether it goes back from a later release, and not from the one that a user has undone.
    pub(crate) follows_failure: bool,
    /// The hooks that it runs, if it goes back to manifests that it has never had.
    pub(crate) hook_event: Option<&'static str>,
    /// When the release was asked for.
    pub(crate) released: Option<Timestamp>,
    /// Why it goes back alone, if it does.
    pub(crate) failure: Option<Arc<Failure>>,
}

impl ReplicaSet {
    /// Returns what the works of a cluster are made from.
    pub(crate) fn delivery(&self, cluster: &ClusterName) -> Delivery {
        let work = self.first_work(cluster);
        let unchanged = Delivery {
            mark: work.map(|it| it.mark).unwrap_or_default(),
            is_rollback: work.is_some_and(|it| it.is_rollback),
            failure: work.and_then(|it| it.failure.clone()),
            ..Delivery::default()
        };
        let (revision, mark, cause) = match self.target(cluster, work) {
            Target::Stay | Target::Stranded => return unchanged,
            Target::Release(mark) => (None, mark, None),
            Target::Other { pin, mark, cause } => (Some(pin.revision), mark, Some(cause)),
        };
        let step = self.transit.get(cluster).map(|it| it.leg);
        let is_due = matches!(cause, None | Some(Move::Follow))
            || matches!(step, Some(Leg::Moving | Leg::Stuck | Leg::Blocked));
        let revision = revision.filter(|it| Some(*it) != self.template_id());
        let earlier = revision.and_then(|it| self.history.get(it));
        if !is_due || revision.is_some() != earlier.is_some() {
            return unchanged;
        }
        let mut delivery = Delivery {
            earlier: earlier.cloned(),
            is_due,
            cause,
            mark,
            ..Delivery::default()
        };
        let releases = self.policy.releases.as_deref();
        let release = releases.and_then(|all| match revision {
            Some(_) => all.get(mark.release),
            None => Some(&all.current),
        });
        // A rotation or a restart is no order for other manifests than the spec's. They may be a backup's.
        let is_repeat = revision.is_some() || self.has_stand_in();
        let origin = |own: &Release| {
            let all = releases.into_iter().flat_map(Releases::all);
            let alike = all.filter(|it| is_repeat && it.manifests == own.manifests);
            let undone = alike.clone().filter(|it| it.undo.is_some());
            let undone = undone.map(|it| it.time).max();
            (undone.or(alike.map(|it| it.time).min())).unwrap_or(own.time)
        };
        delivery.released = release.and_then(origin);
        delivery.is_undo = release.is_some_and(|it| it.undo.is_some());
        let hash = earlier.map(|it| it.hash).or_else(|| self.template_hash());
        match (work, releases.zip(release)) {
            (Some(work), _) if Some(work.spec_hash) == hash => {
                (delivery.is_rollback, delivery.failure) = (work.is_rollback, unchanged.failure);
            }
            (Some(work), Some((all, to))) => self.direct(&mut delivery, cluster, work, all, to),
            _ => {}
        }
        delivery
    }

    /// Says whether a cluster goes back when it leaves its revision, and which hooks it runs.
    fn direct(
        &self,
        delivery: &mut Delivery,
        cluster: &ClusterName,
        work: &WorkFacts,
        releases: &Releases,
        to: &Release,
    ) {
        let is_older = |pin| {
            let ran = releases.release_of(pin);
            ran.is_none_or(|it| releases.origin(to) < releases.origin(it))
        };
        delivery.is_rollback = delivery.cause.is_some_and(Move::is_return)
            || delivery.is_undo && delivery.cause.is_none() && is_older(work.pin());
        delivery.follows_failure =
            delivery.cause.is_some_and(Move::is_return) && work.pin().release > to.number;
        if delivery.cause == Some(Move::Alone) {
            // A retry is by the user's clock, and must not cover the failure that follows it.
            let after_retry =
                (self.policy.retried).map(|it| saturating_add(it, Duration::from_secs(1)));
            let cause = Cause {
                reason: self.describe_failure(cluster),
                cluster: Some(cluster.to_string()),
            };
            let time = self.now.max(after_retry.unwrap_or(self.now));
            delivery.failure = Some(Arc::new(Failure::new(work.pin().revision, cause, time)));
        }
        if !delivery.is_rollback {
            delivery.hook_event = delivery.is_undo.then_some("upgrade");
        } else if !releases.has_had(&self.position(cluster, work), to) {
            let is_newer = delivery.mark.before.is_some_and(|it| !is_older(it));
            delivery.hook_event = Some(if is_newer { "upgrade" } else { "none" });
        }
    }

    /// Returns whether a cluster will get another revision once it is its turn.
    pub fn awaits_revision(&self, cluster: &ClusterName) -> bool {
        let work = self.first_work(cluster);
        let is_behind = work.is_some_and(|it| Some(it.spec_hash) != self.template_hash());
        let step = self.transit.get(cluster);
        (is_behind || self.policy.is_ahead) && self.failure().is_none() && self.is_selected(cluster)
            || step.is_some_and(|it| it.leg == Leg::Postponed)
    }

    /// Returns the revisions that a cluster runs or would go back to. Costs O(works).
    pub(crate) fn revisions_in_use(&self) -> impl Iterator<Item = RevisionId> {
        let works = self.works.values().map(|it| &it.facts);
        let pins = works.flat_map(|it| {
            let before = it.mark.before.filter(|_| it.is_late() || !it.is_seen);
            before.into_iter().chain([it.pin()])
        });
        let recorded = self.policy.releases.iter().flat_map(|it| it.revisions());
        pins.map(|it| it.revision).chain(recorded)
    }

    /// `work` is the first work of the cluster.
    pub(crate) fn target(&self, cluster: &ClusterName, work: Option<&WorkFacts>) -> Target {
        let facts = self.facts_of(cluster, work);
        match &self.policy.releases {
            Some(releases) => releases.target(&facts, &self.history),
            None if facts.has_turn => Target::Release(Mark::default()),
            None => Target::Stay,
        }
    }

    pub(crate) fn facts_of(&self, cluster: &ClusterName, work: Option<&WorkFacts>) -> Cluster<'_> {
        let (place, policy) = (self.place_of(cluster), &self.policy);
        let phase = place.and_then(|it| it.placement.rollout()?.phase_of(cluster));
        let position = work.map(|it| self.position(cluster, it));
        let has_failed = match place.filter(|_| policy.rolls_back) {
            Some(place) if work.is_some_and(|it| self.is_in_rollout(cluster, it)) => {
                place.rollout.has_failed(cluster, policy.retried)
            }
            Some(_) => position.is_some_and(|it| it.health == Health::Failing),
            None => false,
        };
        // A spec of the hub would take the place of the one that a restore holds.
        let is_held = work.is_some_and(|it| it.conditions.is_held);
        Cluster {
            position,
            stage: place.map_or("", |it| it.stage),
            is_gated: place.is_some_and(|it| {
                it.placement.gates.has_manual(it.wave)
                    || it.stage.is_empty() && !policy.gates.is_empty()
            }),
            has_turn: !self.is_halted()
                && phase.is_some_and(|it| it.has_started() && it != RolloutPhase::RolledBack),
            follows: policy.is_guarded()
                && !self.is_refused_in(cluster)
                && place.is_some()
                && !is_held,
            // A stop keeps a cluster on what it has, and never without the application.
            is_stopped: (policy.rolls_back || work.is_none())
                && place.is_some_and(|it| it.placement.is_stopped),
            has_failed,
            is_guarded: policy.is_guarded(),
        }
    }

    /// Returns whether the rollout judges a work.
    pub(crate) fn is_in_rollout(&self, cluster: &str, work: &WorkFacts) -> bool {
        Some(work.spec_hash) == self.template_hash() && !self.is_refused_in(cluster)
    }

    pub(crate) fn position(&self, cluster: &ClusterName, work: &WorkFacts) -> Position {
        let has_old_values = match &self.template {
            Some(it) if it.spec_hash == work.spec_hash => {
                !self.inputs.is_current(it, cluster, work)
            }
            _ => self.old_values.contains(cluster),
        };
        let failure = work.failure.as_ref();
        let failure = failure.filter(|it| Some(it.time) > self.policy.retried);
        Position {
            revision: work.pin().revision,
            mark: work.mark,
            health: match self.judge(cluster, work).phase {
                RolloutPhase::Succeeded => Health::Succeeded,
                RolloutPhase::Failed | RolloutPhase::TimedOut => Health::Failing,
                _ => Health::Pending,
            },
            has_started: work.is_seen || work.is_rollback && !work.has_hook_event,
            is_late: work.is_late(),
            is_offline: self.offline.contains_key(cluster),
            is_rollback: work.is_rollback,
            has_old_values,
            given_up: failure.and_then(|it| it.template.parse().ok()),
        }
    }

    /// Judges a cluster by whichever revision it has.
    pub(crate) fn judge(&self, cluster: &ClusterName, work: &WorkFacts) -> Judgement {
        let (timing, report) = (self.timing(cluster), report_of(work, self.now));
        if work.is_rollback && !work.is_late() {
            return timing.judge(report, false, None, self.now);
        }
        let is_absent = self.is_held(cluster) || self.absence(cluster).defers_result;
        let returned = self.returned.get(cluster).copied();
        (timing.since(self.policy.started)).judge(report, is_absent, returned, self.now)
    }

    /// Returns why a cluster has gone back alone, if it has.
    pub fn late_failure_of(&self, cluster: &str) -> Option<&Arc<Failure>> {
        let cluster = self.transit.returned.get(cluster)?;
        self.first_work(cluster)?.failure.as_ref()
    }

    /// Returns whether a cluster has gone back from the current release, and stays there.
    pub(crate) fn has_returned(&self, work: &WorkFacts) -> bool {
        let Some(releases) = self.policy.releases.as_deref() else {
            return false;
        };
        let current = &releases.current;
        // A release of an outdated set has no time, so only its number shows what came before it.
        let is_earlier = current.time.is_none()
            && !releases.is_inherited
            && work.mark.highest() < current.number;
        let counts = |it: &Failure| {
            !is_earlier
                && it.is_of(current.revision)
                && Some(it.time) > self.policy.retried.max(current.time)
        };
        let is_withdrawn =
            current.state == State::Failed && work.mark.replaces == Some(current.number);
        work.is_rollback
            && work.pin().revision != current.revision
            && (is_withdrawn || work.failure.as_deref().is_some_and(counts))
    }

    /// Returns the value of the catch-up label for the first work of a cluster. By that label, a later
    /// hub knows that the cluster has yet to succeed with a release that is stable.
    pub(crate) fn catch_up_label(&self, cluster: &ClusterName, with: &Delivery) -> Option<String> {
        let template = self.template.as_ref()?;
        if let Some(own) = template.labels.get(CATCH_UP_LABEL) {
            return Some(own.clone());
        }
        let name = |pin: Option<Pin>| {
            pin.map_or_else(|| UNKNOWN_TEMPLATE.to_owned(), |it| it.revision.to_string())
        };
        match with.cause {
            Some(Move::CatchUp) => return Some(name(with.mark.before)),
            Some(cause) if cause.is_return() => return with.mark.before.map(|it| name(Some(it))),
            _ => {}
        }
        let work = self.first_work(cluster);
        let is_behind = work.is_none_or(|it| it.spec_hash != template.spec_hash);
        let has_caught_up = |it: &WorkFacts| {
            is_behind && it.is_late() && self.judge(cluster, it).phase == RolloutPhase::Succeeded
        };
        let label = work.filter(|it| !has_caught_up(it));
        let label = label.and_then(|it| it.labels.get(CATCH_UP_LABEL)).cloned();
        let earlier = || {
            name(work.and_then(|it| {
                if is_behind {
                    Some(it.pin())
                } else {
                    it.mark.before
                }
            }))
        };
        let is_complete = self.policy.is(State::Complete);
        let is_late = match self.phase_of(cluster).filter(|_| !self.is_halted()) {
            Some(RolloutPhase::Succeeded) => {
                return label.filter(|_| work.is_some_and(|it| self.policy.is_bystander(it)));
            }
            Some(RolloutPhase::Deferred) if is_behind && work.is_some_and(has_succeeded) => {
                return Some(earlier());
            }
            // After the release, a cluster that has it has only lost its health.
            Some(RolloutPhase::Deferred) => is_behind || !is_complete,
            Some(RolloutPhase::Held) => self.policy.is_guarded() && !is_behind && !is_complete,
            Some(RolloutPhase::Started) => {
                let releases = self.policy.releases.as_ref().zip(self.place_of(cluster));
                let has_passed = |(all, place): (&Arc<Releases>, Place<'_>)| {
                    all.current.stages.contains(place.stage)
                };
                self.policy.is_guarded()
                    && is_behind
                    && (is_complete || releases.is_some_and(has_passed))
            }
            _ => false,
        };
        label.or_else(|| is_late.then(earlier))
    }
}
