//! Paces the clusters that get a release outside their turn, within the slots that they share with the rollout.
//!
//! Nothing here is stored. It follows from the works and the record, so it goes on after a restart
//! and beside the next release.

use jiff::Timestamp;
use muster_api::ClusterName;
use muster_api::set_options::{OfflinePolicy, RollbackOrder};

use super::transit::{Leg, Step};
use crate::release::{Health, Move, Target};
use crate::replicaset::inputs::WorkFacts;
use crate::replicaset::parts::is_applied;
use crate::replicaset::state::{Course, Placement, ReplicaSet};
use crate::rollout::{Judgement, RolloutPhase, saturating_add};

/// A [`Step`] without its wave.
#[derive(Clone, Copy)]
struct Standing {
    leg: Leg,
    until: Option<Timestamp>,
    takes_slot: bool,
}

impl From<Leg> for Standing {
    fn from(leg: Leg) -> Self {
        Self {
            leg,
            until: None,
            takes_slot: false,
        }
    }
}

const fn dead_end(is_return: bool) -> Leg {
    if is_return { Leg::Stuck } else { Leg::Blocked }
}

impl ReplicaSet {
    /// Updates what a cluster does outside the rollout. A new plan does that for all.
    pub(crate) fn observe_transit(&mut self, cluster: &ClusterName) {
        if self.replan.is_some() || self.policy.releases.is_none() {
            return;
        }
        let stays = self.is_selected(cluster) || self.unplaced_in(cluster).is_some();
        let work = self.first_work(cluster).filter(|_| stays);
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
        let (mut target, mut step, mut is_failing) = (Target::Stay, None, false);
        if stays {
            let work = self.first_work(cluster);
            target = self.target(cluster, work);
            step = self.step_of(cluster, work, target);
            is_failing = work.is_some_and(|it| {
                self.is_unjudged(cluster, it) && self.judge(cluster, it).phase.is_failing()
            });
        }
        self.is_review_due |= is_failing;
        self.set_step(cluster, step);
        let Some(releases) = &self.policy.releases else {
            return;
        };
        let last = match target {
            Target::Other { pin, .. } => Some(pin),
            Target::Stay => own,
            Target::Release(_) | Target::Stranded => None,
        };
        let most = releases.restored.and_then(|it| releases.get(it));
        let last = last.filter(|it| most.is_some_and(|most| most.revision != it.revision));
        match last.and_then(|it| releases.shown_for(it)) {
            Some(other) => (self.transit.exceptions).insert(cluster.clone(), other.number),
            None => self.transit.exceptions.remove(cluster),
        };
    }

    /// Returns whether a work has a release that has yet to get through its stage, and no rollout judges.
    fn is_unjudged(&self, cluster: &ClusterName, work: &WorkFacts) -> bool {
        let releases = self.policy.releases.as_ref();
        let releases =
            releases.filter(|_| self.policy.is_guarded() && !self.is_in_rollout(cluster, work));
        releases.is_some_and(|all| {
            let own = all.release_of(work.pin()).filter(|it| it.is_open());
            own.is_some_and(|own| {
                let stage = self.place_of(cluster).map_or("", |it| it.stage);
                all.is_unproven(own, stage, &self.history)
            })
        })
    }

    /// Updates every cluster. Costs O(clusters).
    pub(crate) fn observe_all_transit(&mut self) {
        let Some(releases) = &self.policy.releases else {
            return;
        };
        self.is_review_due = true;
        // In the order of the indexes, which then stay in the CPU's cache.
        let placed = self.placements.values().flat_map(|it| it.works.keys());
        let orphaned = self.orphans.iter().map(|it| &it.cluster);
        let mut all: Vec<_> = placed.chain(orphaned).cloned().collect();
        all.extend(self.transit.clusters().cloned());
        if self.policy.is_guarded() && releases.newest_stable(&self.history).is_some() {
            for placement in self.placements.values() {
                let selected = placement.facts.iter().flat_map(|it| &it.clusters);
                all.extend((selected.filter(|it| !placement.works.contains_key(*it))).cloned());
            }
        }
        for cluster in &all {
            self.observe_transit(cluster);
        }
    }

    /// Lets queued clusters move: the last wave first, and only into free slots.
    pub(crate) fn admit_queued(&mut self) {
        let is_return = self.policy.is_return();
        // An undo that fails wherever it arrives must not take the healthy clusters along.
        if is_return && self.undo_failures().is_some() {
            return;
        }
        let goes_on = !self.is_halted() && !is_return;
        while let Some(cluster) = self.transit.next().cloned()
            && (self.rollout_of(&cluster)).is_none_or(|it| it.has_free_slot(goes_on))
        {
            let step = self.transit.get(&cluster).map(|it| Step {
                leg: Leg::Moving,
                until: Some(self.new_deadline(&cluster)),
                takes_slot: true,
                ..it
            });
            self.set_step(&cluster, step);
        }
    }

    /// Returns how many clusters have failed with an undo, if those are several, and more than have succeeded.
    pub(crate) fn undo_failures(&self) -> Option<u32> {
        let tally = self.tally();
        let failures = tally.failed + tally.timed_out;
        (self.policy.is_return() && failures > tally.succeeded.max(1)).then_some(failures)
    }

    fn set_step(&mut self, cluster: &ClusterName, step: Option<Step>) {
        let before = self.transit.set(cluster, step);
        if before.or(step).is_none() {
            return;
        }
        let takes_slot = step.is_some_and(|it| it.takes_slot);
        for order in self
            .placements
            .values_mut()
            .chain(&mut self.unplaced)
            .filter_map(Placement::order_mut)
        {
            order.set_occupied(cluster, takes_slot);
        }
        if before != step {
            self.dirty.insert(cluster.clone());
        }
        if let Some(before) = before.filter(|it| it.leg == Leg::Finishing) {
            self.note_arrival(before.wave);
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
        let going_back = work.filter(|it| self.is_going_back(cluster, it));
        let (standing, is_return) = match (target, going_back) {
            (Target::Other { cause, .. }, _) if cause != Move::Follow => {
                (self.before_write(cluster, cause), cause.is_return())
            }
            (Target::Release(_), _)
                if work.is_some_and(|it| self.has_failed_to_return(cluster, it)) =>
            {
                (Leg::Stuck.into(), true)
            }
            (Target::Release(_), Some(work))
                if self.policy.is_return() && self.is_in_rollout(cluster, work) =>
            {
                (self.after_write(cluster, work)?, true)
            }
            (Target::Release(_), _) if !work.is_some_and(|it| self.is_undoing(it)) => return None,
            (Target::Stranded, _) if matches!(self.course(), Course::Back { .. }) => {
                (Leg::Stuck.into(), true)
            }
            (Target::Other { .. }, Some(work)) => match self.after_write(cluster, work) {
                Some(standing) => (standing, true),
                None => (self.finishing(cluster, work)?, false),
            },
            _ => (self.finishing(cluster, work?)?, false),
        };
        Some(Step {
            leg: standing.leg,
            until: standing.until,
            takes_slot: standing.takes_slot,
            wave: (self.rollout_of(cluster).and_then(|it| it.wave_of(cluster))).unwrap_or(0),
            is_return,
        })
    }

    /// Returns whether the state of a work is that of a rollback, and not of the time after one.
    fn is_going_back(&self, cluster: &str, work: &WorkFacts) -> bool {
        work.is_rollback
            && (self.has_returned(work)
                || !is_applied(work)
                || self.policy.is_return()
                || self.transit.is_returning(cluster))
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
    pub(crate) fn give_up_move(&mut self, cluster: &ClusterName) {
        let step = self.transit.get(cluster);
        if let Some(step) = step.filter(|it| it.leg == Leg::Moving) {
            let stuck = Step {
                leg: dead_end(step.is_return),
                until: None,
                takes_slot: false,
                ..step
            };
            self.set_step(cluster, Some(stuck));
        }
    }

    /// Returns whether a work has the template, and no turn of the rollout holds its slot.
    fn is_undoing(&self, work: &WorkFacts) -> bool {
        Some(work.spec_hash) == self.template_hash()
            && (self.policy.is_bystander(work) || self.policy.is_return())
    }

    /// Returns how far a cluster is whose work does not have its earlier revision yet.
    fn before_write(&self, cluster: &ClusterName, cause: Move) -> Standing {
        let (is_away, is_at_once) = match cause {
            Move::BackAtOnce | Move::Alone => (false, true),
            Move::CatchUp | Move::Values => {
                let is_blocked = self.dependencies.first_unmet(cluster).is_some();
                // A cluster that is changing already keeps its slot.
                let work = self.first_work(cluster);
                let has_slot = work
                    .and_then(|it| self.finishing(cluster, it))
                    .is_some_and(|it| it.takes_slot);
                (is_blocked || self.absence(cluster).defers_start, has_slot)
            }
            Move::Back | Move::Follow => (
                self.absence(cluster).defers_start,
                self.policy.rollback_order == RollbackOrder::AtOnce,
            ),
        };
        // A cluster that is on its way to one release needs another slot for the next.
        let is_same = |it: &Step| it.is_return == cause.is_return();
        let known = self.transit.get(cluster).filter(is_same);
        match known.map(|it| it.leg) {
            _ if is_away || self.is_held(cluster) => Leg::Postponed.into(),
            _ if self.pause.all => Leg::Queued.into(),
            Some(Leg::Moving | Leg::Stuck | Leg::Blocked) => {
                let moving = self.moving(known.and_then(|it| it.until));
                moving.unwrap_or_else(|| dead_end(cause.is_return()).into())
            }
            _ if is_at_once => Standing {
                leg: Leg::Moving,
                until: Some(self.new_deadline(cluster)),
                takes_slot: true,
            },
            _ => Leg::Queued.into(),
        }
    }

    /// Returns how far a cluster is whose work has gone back. Nothing soaks, and nothing fails.
    fn after_write(&self, cluster: &ClusterName, work: &WorkFacts) -> Option<Standing> {
        let (judged, known) = (self.judge(cluster, work), self.transit.get(cluster));
        let is_away =
            self.offline.contains_key(cluster) && self.policy.offline != OfflinePolicy::Wait;
        let until = match (judged.phase, known.map(|it| it.leg)) {
            (RolloutPhase::Succeeded | RolloutPhase::Soaking, _) => return None,
            (RolloutPhase::Failed, _) => None,
            // Only a user ends the hold after a restore.
            _ if work.conditions.is_held && work.is_seen => None,
            _ if is_away || self.is_held(cluster) => return Some(Leg::Postponed.into()),
            (_, Some(Leg::Postponed)) => Some(self.new_deadline(cluster)),
            _ => judged.until.max(known.and_then(|it| it.until)),
        };
        // A rollback has not reached its end in a cluster that stays down.
        let is_stuck = !is_applied(work) || matches!(self.course(), Course::Back { .. });
        (self.moving(until)).or_else(|| is_stuck.then(|| Leg::Stuck.into()))
    }

    fn moving(&self, until: Option<Timestamp>) -> Option<Standing> {
        (until > Some(self.now)).then_some(Standing {
            leg: Leg::Moving,
            until,
            takes_slot: true,
        })
    }

    /// Returns until when a cluster is on its way to a release that no rollout judges.
    fn finishing(&self, cluster: &ClusterName, work: &WorkFacts) -> Option<Standing> {
        // A work shows only the present, and a cluster with a stable release may just be scaling.
        let is_on_its_way = !work.is_seen
            || work.is_late()
            || work.is_rollback && self.rollout_of(cluster)?.is_limited()
            || self.is_unjudged(cluster, work);
        if !self.policy.is_guarded() || !is_on_its_way {
            return None;
        }
        let Judgement { phase, until } = self.judge(cluster, work);
        let takes_slot = matches!(phase, RolloutPhase::Started | RolloutPhase::Progressing);
        (takes_slot || phase == RolloutPhase::Soaking).then_some(Standing {
            leg: Leg::Finishing,
            until,
            takes_slot,
        })
    }
}
