//! Decides when the rollout of a release has failed or is complete.

use muster_api::ClusterName;

use crate::release::{
    Cluster, Clusters, History, Release, Releases, Review, RevisionId, RolloutResult, Seen, State,
};
use crate::replicaset::inputs::WorkFacts;
use crate::replicaset::policy::Policy;
use crate::replicaset::state::{Placement, Replan, ReplicaSet};
use crate::replicaset::status::verdict::Verdict;
use crate::rollout::{Rollout, RolloutPhase, Tally};

/// Returns whether a record differs from an earlier one only in how far the current release has got.
fn has_only_advanced(before: &Releases, now: &Releases) -> bool {
    let course = |it: &Release| (it.number, it.state == State::Failed, it.goes_back);
    let progress = |it: &Release| (it.state, it.stages.len());
    before.all().map(course).eq(now.all().map(course))
        && (before.all().skip(1).map(progress)).eq(now.all().skip(1).map(progress))
        && (before.marked, before.is_inherited) == (now.marked, now.is_inherited)
}

impl ReplicaSet {
    /// Sets the policy, and with it the stored record of the releases.
    pub(crate) fn set_policy(&mut self, mut policy: Policy) {
        self.review_consent(&mut policy);
        if self.policy == policy {
            return;
        }
        let (number, was_halted) = (self.release_number(), self.is_halted());
        let mut before = std::mem::replace(&mut self.policy, policy);
        if number != self.release_number() {
            self.unrendered.clear();
        }
        if before.consent != self.policy.consent {
            self.doubt_consents();
        }
        // Clusters that have started but do not have the template yet wait again.
        let starts_over = number != self.release_number() || was_halted != self.is_halted();
        let stored = std::mem::replace(&mut before.releases, self.policy.releases.clone());
        let mut both = stored.as_ref().zip(before.releases.as_ref()).into_iter();
        let has_advanced = both.any(|it| has_only_advanced(it.0, it.1));
        if starts_over
            || !has_advanced && stored != before.releases
            || before.is_barred != self.policy.is_barred
            || before.invalid.is_some() != self.policy.invalid.is_some()
        {
            self.rebuild(starts_over);
        } else if before == self.policy && self.transit.returned.is_empty() {
            self.follow_progress();
        } else {
            self.replan.get_or_insert(Replan::Clusters);
        }
        self.dirty.extend(self.removal.released().iter().cloned());
    }

    /// Updates the clusters that have not succeeded, after the current release has become stable somewhere.
    fn follow_progress(&mut self) {
        let (is_rolling, grows) = (self.policy.is(State::Rolling), self.policy.grows());
        for rollout in self.rollouts_mut() {
            rollout.count_returns(is_rolling);
            rollout.grow(grows);
        }
        let rollouts = self.placements.values().filter_map(Placement::rollout);
        let absent = rollouts.flat_map(|it| it.deferred().iter().chain(it.held()));
        let absent: Vec<_> = absent.chain(self.transit.clusters()).cloned().collect();
        for cluster in &absent {
            self.observe_transit(cluster);
        }
        self.dirty.extend(absent);
        self.recheck_gates();
    }

    /// Sets the stored revisions.
    pub(crate) fn set_history(&mut self, history: History) {
        if self.history == history {
            return;
        }
        let was_known = matches!(self.history, History::Known(_));
        let has_lost = (self.history.all()).any(|it| history.lacks(RevisionId::of(&it.hash)));
        let has_regained = self.policy.releases.iter().any(|all| {
            let mut earlier = all.revisions().filter(|it| *it != all.current.revision);
            earlier.any(|it| self.history.lacks(it) && !history.lacks(it))
        });
        let moves_stable = !was_known || has_lost || has_regained;
        self.history = history;
        let template = self.template_hash();
        let mut works = self.works.values();
        if self.failure().is_some()
            || moves_stable && works.any(|it| Some(it.facts.spec_hash) != template)
        {
            self.rebuild(false);
        } else if !self.transit.is_empty() {
            self.replan.get_or_insert(Replan::Clusters);
            self.dirty.extend(self.transit.clusters().cloned());
        }
    }

    /// Says whether the work of a cluster has an earlier revision, with other values than the cluster.
    pub(crate) fn set_old_values(&mut self, cluster: &ClusterName, are_old: bool) {
        let has_changed = if are_old {
            self.old_values.insert(cluster.clone())
        } else {
            self.old_values.remove(cluster)
        };
        if has_changed {
            self.count_outdated(cluster);
            self.observe_transit(cluster);
        }
    }

    /// Returns the number of the current release, if the set has a record.
    pub fn release_number(&self) -> Option<u32> {
        Some(self.policy.releases.as_ref()?.current.number)
    }

    /// Returns whether the set has a record that is no older than its works.
    pub(crate) fn has_record(&self) -> bool {
        let (stored, is_marked) = (self.policy.releases.as_ref(), self.policy.failure.is_some());
        stored.is_some_and(|it| !it.is_behind(self.seen, is_marked))
    }

    /// Brings the rollouts up to date, and returns whether they are those of the current release.
    fn catch_up_with_current(&mut self) -> bool {
        let current = self.policy.releases.as_ref().map(|it| it.current.revision);
        let is_current = current == self.template_id();
        if is_current {
            self.plan();
            self.advance();
        }
        is_current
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
            && (failed + timed_out == 0 || self.policy.fails && self.transit.pending_returns() == 0)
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
    fn all(&self) -> Vec<Cluster<'_>> {
        let live = self.works.iter().filter(|(_, it)| !it.facts.deleting);
        live.map(|(key, it)| Cluster {
            has_turn: false,
            ..self.facts_of(&key.cluster, Some(&it.facts))
        })
        .collect()
    }

    fn seen(&self) -> Seen {
        self.seen
    }

    fn history(&self) -> &History {
        &self.history
    }

    fn result(&mut self) -> Option<RolloutResult> {
        debug_assert!(self.policy.is(State::Rolling));
        if !self.catch_up_with_current() {
            return None;
        }
        if let Some(cause) = self.cause_of_failure().filter(|_| !self.pause.all) {
            let waves = self.rollout_status().unwrap_or_default().waves;
            return Some(RolloutResult::Failed { cause, waves });
        }
        // The gates of a spec that the hub refuses are not known.
        let has_all = self.has_all_results()
            && (self.policy.invalid.is_none() || self.tally().deferred + self.tally().held == 0);
        (has_all || self.is_ready_anyway()).then(|| RolloutResult::Complete {
            stages: self.stage_names().map(str::to_owned).collect(),
            skipped: self.empty_stages().map(str::to_owned).collect(),
        })
    }

    fn newly_passed(&mut self) -> Vec<String> {
        let releases = self.policy.releases.clone();
        let current = releases.as_ref().map(|it| &it.current);
        // The rollout of a complete release is not worth a plan if the next one is about to start.
        let counts = self.policy.is_guarded()
            && self.policy.invalid.is_none()
            && (self.policy.is(State::Rolling)
                || self.policy.is(State::Complete) && !self.policy.is_ahead);
        match current.filter(|_| counts && self.catch_up_with_current()) {
            Some(current) => self.passed_stages(current),
            None => Vec::new(),
        }
    }

    fn has_recovered(&mut self, cluster: &str) -> bool {
        use RolloutPhase::{Failed, Progressing, RolledBack, Started, TimedOut};
        self.policy.invalid.is_none()
            && self.catch_up_with_current()
            && !self.is_refused_anywhere()
            && self.cause_of_failure().is_none()
            && !matches!(
                self.phase_of(cluster),
                Some(Started | Progressing | Failed | TimedOut | RolledBack)
            )
            && !self.has_undone_takeover()
    }

    fn review(&mut self) -> Option<(u32, Review)> {
        let releases = self.policy.releases.clone()?;
        let is_refused = self.is_refused_anywhere();
        let is_open = |it: &Release| it.state == State::Replaced || is_refused;
        let mut since_complete = releases.all().take_while(|it| it.state != State::Complete);
        if releases.has_earlier_rules() && !is_refused
            || self.pause.all
            || !self.policy.is_guarded()
            || !since_complete.any(is_open)
        {
            return None;
        }
        self.plan();
        let found = (self.is_review_due).then(|| self.review_others(&releases));
        self.is_review_due = found.as_ref().is_some_and(Option::is_some);
        found.flatten()
    }
}
