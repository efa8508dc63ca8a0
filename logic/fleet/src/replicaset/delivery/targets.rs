//! Tells the [release](crate::release) what a cluster has, and the writes what it gets.

use std::sync::Arc;
use std::time::Duration;

use muster_api::ClusterName;
use muster_api::constants::CATCH_UP_LABEL;

use super::transit::Stage;
use super::work_progress::report_of;
use crate::release::{
    Cause, Cluster, Failure, Health, Mark, Move, Position, RevisionId, State, Stored, Target,
};
use crate::replicaset::inputs::WorkFacts;
use crate::replicaset::parts::has_succeeded;
use crate::replicaset::state::ReplicaSet;
use crate::rollout::{Judgement, RolloutPhase, saturating_add};

/// The value of the catch-up label if the cluster had nothing else before.
const UNKNOWN_TEMPLATE: &str = "unknown";

/// What the works of a cluster are made from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Delivery {
    /// The revision that it gets instead of the template.
    pub earlier: Option<Stored>,
    /// Whether a work that has another revision may be written.
    pub is_due: bool,
    /// The mark for its first work.
    pub mark: Mark,
    /// Whether it goes back.
    pub is_rollback: bool,
    /// Why it goes back alone, if it does.
    pub failure: Option<Arc<Failure>>,
}

impl ReplicaSet {
    /// Returns what the works of a cluster are made from.
    pub fn delivery(&self, cluster: &ClusterName) -> Delivery {
        let work = self.first_work(cluster);
        let unchanged = Delivery {
            mark: work.map(|it| it.mark).unwrap_or_default(),
            ..Delivery::default()
        };
        let (pin, mark, cause) = match self.target(cluster, work) {
            Target::Stay | Target::Stranded => return unchanged,
            Target::Release(mark) => {
                return Delivery {
                    is_due: true,
                    mark,
                    ..unchanged
                };
            }
            Target::Earlier { pin, mark, cause } => (pin, mark, cause),
        };
        let step = self.transit.get(cluster);
        let is_due = cause == Move::Follow
            || step.is_some_and(|it| matches!(it.stage, Stage::Moving | Stage::Stuck));
        let Some(earlier) = self.history.get(pin.revision).filter(|_| is_due) else {
            return unchanged;
        };
        let (is_rollback, failure) = match (cause, work) {
            (Move::Follow, Some(work)) => (work.is_rollback, work.failure.clone()),
            (_, Some(work)) => (true, self.late_failure(cluster, work).map(Arc::new)),
            (_, None) => (false, None),
        };
        Delivery {
            earlier: Some(earlier.clone()),
            is_due,
            mark,
            is_rollback,
            failure,
        }
    }

    /// Returns whether a cluster will get another revision once it is its turn.
    pub fn awaits_revision(&self, cluster: &ClusterName) -> bool {
        let work = self.first_work(cluster);
        let is_behind = work.is_some_and(|it| Some(it.spec_hash) != self.template_hash());
        let step = self.transit.get(cluster);
        is_behind && self.failure().is_none() && self.is_selected(cluster)
            || step.is_some_and(|it| it.is_return && it.stage == Stage::Postponed)
    }

    /// Returns the revisions that a cluster runs or would go back to. Costs O(works).
    pub fn revisions_in_use(&self) -> impl Iterator<Item = RevisionId> {
        let works = self.works.values().map(|it| &it.facts);
        let pins = works.flat_map(|it| it.mark.earlier().chain([it.pin()]));
        let recorded = self.policy.releases.iter().flat_map(|it| it.revisions());
        pins.map(|it| it.revision).chain(recorded)
    }

    /// `work` is the first work of the cluster.
    pub(crate) fn target(&self, cluster: &ClusterName, work: Option<&WorkFacts>) -> Target {
        let rollout = self.rollout_of(cluster);
        let phase = rollout.and_then(|it| it.phase_of(cluster));
        let has_turn = !self.is_halted()
            && phase.is_some_and(|it| it.has_started() && it != RolloutPhase::RolledBack);
        let Some(releases) = &self.policy.releases else {
            return if has_turn {
                Target::Release(Mark::default())
            } else {
                Target::Stay
            };
        };
        let facts = Cluster {
            position: work.map(|it| self.position(cluster, it)),
            has_turn,
            has_failed_late: work.is_some_and(|it| self.has_failed_late(cluster, it)),
            wave: rollout.and_then(|it| it.wave_of(cluster)).unwrap_or(0),
        };
        releases.target(&facts, &self.history)
    }

    pub(crate) fn position(&self, cluster: &ClusterName, work: &WorkFacts) -> Position {
        Position {
            revision: work.pin().revision,
            mark: work.mark,
            health: match self.judge(cluster, work).phase {
                RolloutPhase::Succeeded => Health::Succeeded,
                RolloutPhase::Failed | RolloutPhase::TimedOut => Health::Failing,
                _ => Health::Pending,
            },
            has_started: work.is_seen || !self.policy.is_guarded(),
            is_late: work.is_late(),
            is_offline: self.offline.contains_key(cluster),
        }
    }

    /// Judges a cluster by whichever revision it has.
    pub(crate) fn judge(&self, cluster: &str, work: &WorkFacts) -> Judgement {
        (self.timing(cluster)).judge(report_of(work, self.now), self.now)
    }

    fn has_failed_late(&self, cluster: &str, work: &WorkFacts) -> bool {
        self.policy.rolls_back
            && self.policy.is(State::Complete)
            && work.is_late()
            && Some(work.spec_hash) == self.template_hash()
            && (self.rollout_of(cluster))
                .is_some_and(|it| it.has_failed(cluster, self.policy.retried))
    }

    /// Returns the record for the work of a cluster that goes back alone.
    fn late_failure(&self, cluster: &str, work: &WorkFacts) -> Option<Failure> {
        // A retry is by the user's clock, and must not cover the failure that follows it.
        let after_retry =
            (self.policy.retried).map(|it| saturating_add(it, Duration::from_secs(1)));
        self.has_failed_late(cluster, work).then(|| {
            let cause = Cause {
                reason: self.describe_failure(cluster),
                cluster: Some(cluster.to_owned()),
            };
            let time = self.now.max(after_retry.unwrap_or(self.now));
            Failure::new(work.pin().revision, cause, time)
        })
    }

    /// Returns why a cluster has gone back alone, if it has.
    pub fn late_failure_of(&self, cluster: &str) -> Option<&Arc<Failure>> {
        let cluster = self.transit.returned.get(cluster)?;
        self.first_work(cluster)?.failure.as_ref()
    }

    /// Returns whether a cluster has gone back from the current release, and stays there.
    pub(crate) fn has_returned(&self, work: &WorkFacts) -> bool {
        let Some(current) = self.policy.releases.as_ref().map(|it| &it.current) else {
            return false;
        };
        let counts =
            |it: &Failure| it.is_of(current.revision) && Some(it.time) > self.policy.retried;
        work.is_rollback
            && work.mark.replaces == Some(current.number)
            && work.pin().revision != current.revision
            && (current.state == State::Failed || work.failure.as_deref().is_some_and(counts))
    }

    /// Returns the value of the catch-up label for the first work of a cluster. By that label, a later
    /// hub knows that the cluster has yet to succeed with a release that is complete.
    pub fn catch_up_label(&self, cluster: &ClusterName) -> Option<String> {
        let template = self.template.as_ref()?;
        if let Some(own) = template.labels.get(CATCH_UP_LABEL) {
            return Some(own.clone());
        }
        let work = self.first_work(cluster);
        let label = work.and_then(|it| it.labels.get(CATCH_UP_LABEL)).cloned();
        let is_behind = work.is_none_or(|it| it.spec_hash != template.spec_hash);
        let earlier = || {
            let pin = work.and_then(|it| {
                if is_behind {
                    Some(it.pin())
                } else {
                    it.mark.before
                }
            });
            pin.map_or_else(|| UNKNOWN_TEMPLATE.to_owned(), |it| it.revision.to_string())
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
            Some(RolloutPhase::Started) => self.policy.is_guarded() && is_behind && is_complete,
            _ => false,
        };
        label.or_else(|| is_late.then(earlier))
    }
}
