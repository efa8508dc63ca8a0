//! Decides when the rollout of a release has failed or is complete.

use crate::release::{
    Change, Clusters, History, Position, Request, RevisionId, RolloutResult, Seen, State,
    next_change,
};
use crate::replicaset::inputs::WorkFacts;
use crate::replicaset::policy::Policy;
use crate::replicaset::state::{Placement, Replan, ReplicaSet};
use crate::replicaset::status::verdict::Verdict;
use crate::rollout::{Rollout, Tally};

impl ReplicaSet {
    /// Sets the policy, and with it the stored record of the releases.
    pub fn set_policy(&mut self, mut policy: Policy) {
        self.review_consent(&mut policy);
        if self.policy == policy {
            return;
        }
        let (number, was_halted) = (self.release_number(), self.is_halted());
        let before = std::mem::replace(&mut self.policy, policy);
        if number != self.release_number() {
            self.unrendered.clear();
        }
        if before.consent != self.policy.consent {
            self.doubt_consents();
        }
        // Clusters that have started but do not have the template yet wait again.
        let starts_over = number != self.release_number() || was_halted != self.is_halted();
        if starts_over || before.releases != self.policy.releases {
            self.rebuild(starts_over);
        }
        self.replan.get_or_insert(Replan::Clusters);
        self.dirty.extend(self.removal.released().iter().cloned());
    }

    /// Sets the stored revisions.
    pub fn set_history(&mut self, history: History) {
        if self.history != history {
            self.history = history;
            if self.failure().is_some() || !self.transit.is_empty() {
                self.rebuild(false);
            }
        }
    }

    /// Returns the number of the current release, if the set has a record.
    pub fn release_number(&self) -> Option<u32> {
        Some(self.policy.releases.as_ref()?.current.number)
    }

    /// Returns whether the set has a record that is no older than its works.
    pub fn has_record(&self) -> bool {
        let (stored, is_marked) = (self.policy.releases.as_ref(), self.policy.failure.is_some());
        stored.is_some_and(|it| !it.is_behind(self.seen, is_marked))
    }

    /// Returns the change of the record that must be stored before anything else is written.
    pub fn release_change(&mut self) -> Option<Change> {
        let revision = RevisionId::of(&self.template_hash()?);
        if self.policy.invalid.is_some() {
            return None;
        }
        let (stored, failure) = (self.policy.releases.clone(), self.policy.failure.clone());
        let essentials = self.policy.essentials.clone();
        let request = Request {
            revision,
            manifests: self.policy.manifests.unwrap_or(revision),
            is_undo: self.policy.is_undo,
            rolls_back: self.policy.rolls_back,
            is_safe: self.policy.is_safe,
            essentials: essentials.as_deref(),
            failure: failure.as_deref(),
            now: self.now,
        };
        next_change(stored.as_deref(), &request, self)
    }

    /// Returns whether every cluster that is not paused or deferred has its result, the set accepts
    /// those, and no gate is closed.
    fn has_all_results(&self) -> bool {
        let Tally {
            waiting,
            started,
            progressing,
            soaking,
            succeeded,
            failed,
            timed_out,
            ..
        } = self.tally();
        waiting + started + progressing == 0
            && succeeded + soaking > 0
            && (soaking == 0 || !self.policy.awaits_soak)
            && (failed + timed_out == 0 || self.policy.fails)
            && self.placements.values().all(|placement| {
                // The decisions of a placement are written before its count.
                let facts = placement.facts.as_ref();
                facts.is_some_and(|facts| facts.selected as usize == facts.clusters.len())
                    && placement.wait.is_none()
                    && placement.rollout().is_some_and(|it| {
                        it.too_many_failures(None).is_none()
                            && it.too_many_losses().is_none()
                            && self.are_absent_clusters_labelled(it)
                    })
            })
    }

    /// Returns whether each absent cluster that has the template is labelled as late. Once the
    /// release is complete, nothing else shows that it has not succeeded.
    fn are_absent_clusters_labelled(&self, rollout: &Rollout) -> bool {
        let is_known = |it: &WorkFacts| Some(it.spec_hash) != self.template_hash() || it.is_late();
        // They are labelled in the order of their names.
        let mut absent = rollout.deferred().iter().chain(rollout.held()).rev();
        !self.policy.is_guarded()
            || absent.all(|it| self.barred.contains(it) || self.first_work(it).is_none_or(is_known))
    }

    /// Returns whether all clusters are ready, even if the set cannot roll out.
    fn is_ready_anyway(&self) -> bool {
        let succeeded: u32 = self.placements.values().map(|it| it.count.succeeded).sum();
        succeeded as usize >= self.desired && self.verdict() == Verdict::Ready
    }
}

impl Clusters for ReplicaSet {
    fn positions(&self) -> Vec<Position> {
        let live = self.works.iter().filter(|(_, it)| !it.facts.deleting);
        live.map(|(key, it)| self.position(&key.cluster, &it.facts))
            .collect()
    }

    fn seen(&self) -> Seen {
        self.seen
    }

    fn all_have(&self, revision: RevisionId) -> bool {
        let facts = self.placements.values().flat_map(|it| &it.facts);
        let mut works = facts
            .flat_map(|it| &it.clusters)
            .map(|it| self.first_work(it));
        self.desired > 0 && works.all(|it| it.is_some_and(|it| it.pin().revision == revision))
    }

    fn history(&self) -> &History {
        &self.history
    }

    fn result(&mut self) -> Option<RolloutResult> {
        debug_assert!(self.policy.is(State::Rolling));
        self.plan();
        self.advance();
        if let Some(cause) = self.cause_of_failure().filter(|_| !self.pause.all) {
            let waves = self.rollout_status().unwrap_or_default().waves;
            return Some(RolloutResult::Failed { cause, waves });
        }
        (self.has_all_results() || self.is_ready_anyway()).then(|| {
            let rollouts = self.placements.values().filter_map(Placement::rollout);
            let waves = rollouts.map(Rollout::wave_count).max();
            RolloutResult::Complete {
                waves: waves.filter(|_| !self.policy.gates.is_empty()),
            }
        })
    }
}
