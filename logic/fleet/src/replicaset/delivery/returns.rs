//! Paces the clusters that get an earlier revision, within the slots that they share with the rollout.
//!
//! Nothing here is stored. It follows from the works and the record, so it goes on after a restart
//! and beside the next release.

use jiff::Timestamp;
use muster_api::ClusterName;
use muster_api::set_options::{OfflinePolicy, RollbackOrder};

use super::transit::{Stage, Step};
use crate::release::{Health, Move, Target};
use crate::replicaset::inputs::WorkFacts;
use crate::replicaset::parts::is_applied;
use crate::replicaset::state::{Course, ReplicaSet};
use crate::rollout::{RolloutPhase, saturating_add};

/// A [`Step`] without its wave.
#[derive(Clone, Copy)]
struct Standing {
    stage: Stage,
    until: Option<Timestamp>,
}

impl From<Stage> for Standing {
    fn from(stage: Stage) -> Self {
        Self { stage, until: None }
    }
}

impl ReplicaSet {
    /// Updates what a cluster does outside the rollout. A new plan does that for all.
    pub(crate) fn observe_transit(&mut self, cluster: &ClusterName) {
        if self.replan.is_some() || self.policy.releases.is_none() {
            return;
        }
        let is_selected = self.is_selected(cluster);
        let work = self.first_work(cluster).filter(|_| is_selected);
        let (own, has_returned) = (
            work.map(WorkFacts::pin),
            work.is_some_and(|it| self.has_returned(it)),
        );
        if has_returned {
            self.transit.returned.insert(cluster.clone());
        }
        if has_returned || self.transit.returned.remove(cluster) {
            (self.rollouts_mut()).for_each(|it| it.set_rolled_back(cluster, has_returned));
        }
        let (mut target, mut step) = (Target::Stay, None);
        if is_selected {
            let work = self.first_work(cluster);
            target = self.target(cluster, work);
            step = self.step_of(cluster, work, target);
        }
        self.set_step(cluster, step);
        let last = match target {
            Target::Earlier { pin, .. } => Some(pin),
            Target::Stay => own,
            Target::Release(_) | Target::Stranded => None,
        };
        let restored = self.policy.releases.as_ref().and_then(|it| it.restored);
        match last.filter(|it| restored.is_some_and(|most| most != it.revision)) {
            Some(pin) => self
                .transit
                .exceptions
                .insert(cluster.clone(), pin.revision),
            None => self.transit.exceptions.remove(cluster),
        };
    }

    /// Updates every cluster. Costs O(clusters).
    pub(crate) fn observe_all_transit(&mut self) {
        if self.policy.releases.is_none() {
            return;
        }
        // In the order of the indexes, which then stay in the CPU's cache.
        let placed = self.placements.values().flat_map(|it| it.works.keys());
        let orphaned = self.orphans.iter().map(|it| &it.cluster);
        let mut all: Vec<_> = placed.chain(orphaned).cloned().collect();
        all.extend(self.transit.clusters().cloned());
        if self.failure().is_some() {
            let facts = self.placements.values().flat_map(|it| &it.facts);
            all.extend(facts.flat_map(|it| &it.clusters).cloned());
        }
        for cluster in &all {
            self.observe_transit(cluster);
        }
    }

    /// Lets queued clusters move: the last wave first, and only into free slots.
    pub(crate) fn admit_queued(&mut self) {
        let goes_on = !self.is_halted();
        while let Some(cluster) = self.transit.next().cloned()
            && (self.rollout_of(&cluster)).is_none_or(|it| it.has_free_slot(goes_on))
        {
            let step = self.transit.get(&cluster).map(|it| Step {
                stage: Stage::Moving,
                until: Some(self.new_deadline(&cluster)),
                ..it
            });
            self.set_step(&cluster, step);
        }
    }

    fn set_step(&mut self, cluster: &ClusterName, step: Option<Step>) {
        let before = self.transit.set(cluster, step);
        if before.or(step).is_none() {
            return;
        }
        let takes_slot = step.is_some_and(|it| it.until.is_some());
        (self.rollouts_mut()).for_each(|it| it.set_occupied(cluster, takes_slot));
        if before != step {
            self.dirty.insert(cluster.clone());
        }
    }

    fn new_deadline(&self, cluster: &str) -> Timestamp {
        saturating_add(self.now, self.timing(cluster).deadline())
    }

    fn step_of(
        &self,
        cluster: &ClusterName,
        work: Option<&WorkFacts>,
        target: Target,
    ) -> Option<Step> {
        let (standing, is_return) = match target {
            Target::Release(_) if work.is_some_and(|it| self.has_failed_to_return(cluster, it)) => {
                (Stage::Stuck.into(), true)
            }
            Target::Release(_) if !work.is_some_and(|it| self.is_undoing(it)) => return None,
            Target::Stranded if matches!(self.course(), Course::Back { .. }) => {
                (Stage::Stuck.into(), true)
            }
            Target::Earlier { cause, .. } if cause != Move::Follow => {
                (self.before_write(cluster, cause), cause != Move::Join)
            }
            Target::Earlier { .. } if work.is_some_and(|it| self.is_going_back(it)) => {
                (self.after_write(cluster, work?)?, true)
            }
            _ => (self.finishing(cluster)?, false),
        };
        Some(Step {
            stage: standing.stage,
            until: standing.until,
            wave: (self.rollout_of(cluster).and_then(|it| it.wave_of(cluster))).unwrap_or(0),
            is_return,
        })
    }

    /// Returns whether the state of a work is that of a rollback, and not of the time after one.
    fn is_going_back(&self, work: &WorkFacts) -> bool {
        work.is_rollback && (self.has_returned(work) || !is_applied(work))
    }

    /// Returns whether a rollback to the template has failed in a cluster before that was released again.
    fn has_failed_to_return(&self, cluster: &ClusterName, work: &WorkFacts) -> bool {
        work.is_rollback
            && work.mark.replaces.is_some()
            && Some(work.spec_hash) == self.template_hash()
            && !is_applied(work)
            && self.position(cluster, work).health == Health::Failing
    }

    /// Stops waiting for a cluster whose earlier revision cannot be rendered. The write is still retried.
    pub fn give_up_return(&mut self, cluster: &ClusterName) {
        if let Some(step) = self
            .transit
            .get(cluster)
            .filter(|it| it.stage == Stage::Moving)
        {
            let stuck = Step {
                stage: Stage::Stuck,
                until: None,
                ..step
            };
            self.set_step(cluster, Some(stuck));
        }
    }

    /// Returns whether a work has gone back to the template, outside the rollout of that.
    fn is_undoing(&self, work: &WorkFacts) -> bool {
        Some(work.spec_hash) == self.template_hash() && self.policy.is_bystander(work)
    }

    /// Returns how far a cluster is whose work does not have its earlier revision yet.
    fn before_write(&self, cluster: &ClusterName, cause: Move) -> Standing {
        let (is_away, is_at_once) = match cause {
            Move::BackAtOnce => (false, true),
            Move::Join => {
                let is_blocked = self.dependencies.first_unmet(cluster).is_some();
                (is_blocked || self.absence(cluster).defers_start, false)
            }
            Move::Back | Move::Follow => (
                self.absence(cluster).defers_start,
                self.policy.rollback_order == RollbackOrder::AtOnce,
            ),
        };
        let known = self.transit.get(cluster);
        match known.map(|it| it.stage) {
            _ if is_away || self.is_held(cluster) => Stage::Postponed.into(),
            _ if self.pause.all => Stage::Queued.into(),
            Some(Stage::Moving | Stage::Stuck) => {
                (self.moving(known.and_then(|it| it.until))).unwrap_or_else(|| Stage::Stuck.into())
            }
            _ if is_at_once => Standing {
                stage: Stage::Moving,
                until: Some(self.new_deadline(cluster)),
            },
            _ => Stage::Queued.into(),
        }
    }

    /// Returns how far a cluster is whose work has gone back. Nothing soaks, and nothing fails.
    fn after_write(&self, cluster: &ClusterName, work: &WorkFacts) -> Option<Standing> {
        let (judged, known) = (self.judge(cluster, work), self.transit.get(cluster));
        let is_away =
            self.offline.contains_key(cluster) && self.policy.offline != OfflinePolicy::Wait;
        let until = match (judged.phase, known.map(|it| it.stage)) {
            (RolloutPhase::Succeeded | RolloutPhase::Soaking, _) => return None,
            (RolloutPhase::Failed, _) => None,
            _ if is_away || self.is_held(cluster) => return Some(Stage::Postponed.into()),
            (_, Some(Stage::Postponed)) => Some(self.new_deadline(cluster)),
            _ => judged.until.max(known.and_then(|it| it.until)),
        };
        (self.moving(until)).or_else(|| (!is_applied(work)).then(|| Stage::Stuck.into()))
    }

    fn moving(&self, until: Option<Timestamp>) -> Option<Standing> {
        (until > Some(self.now)).then_some(Standing {
            stage: Stage::Moving,
            until,
        })
    }

    /// Returns until when a cluster takes a slot for an earlier release that has no result there.
    fn finishing(&self, cluster: &ClusterName) -> Option<Standing> {
        if !self.policy.is_guarded() || !self.rollout_of(cluster)?.is_limited() {
            return None;
        }
        let (work, releases) = (self.first_work(cluster)?, self.policy.releases.as_ref()?);
        let judged = self.judge(cluster, work);
        let is_busy = matches!(
            judged.phase,
            RolloutPhase::Started | RolloutPhase::Progressing
        ) && (!work.is_seen
            || work.mark.replaces.is_some()
            || !releases.is_good(&self.position(cluster, work)))
            && !self.is_held(cluster)
            && !self.absence(cluster).defers_result;
        is_busy.then_some(Standing {
            stage: Stage::Finishing,
            until: judged.until,
        })
    }
}
