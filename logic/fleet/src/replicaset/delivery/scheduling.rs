//! Drives the rollouts of all placements of a set.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use muster_api::ClusterName;

use super::absence::differences;
use super::stages::Stages;
use super::transit::Leg;
use super::work_progress::record_progress;
use crate::release::State;
use crate::replicaset::dependencies::{Dependencies, Presence};
use crate::replicaset::inputs::{Pause, PlacementFacts, PlacementRef, PlanError};
use crate::replicaset::parts::has_succeeded;
use crate::replicaset::state::{Course, Replan, ReplicaSet};
use crate::replicaset::work_key::WorkKey;
use crate::rollout::{
    CANARY, Group, Groups, PlacedGates, Rollout, RolloutPhase, Strategy, Surroundings, WindowState,
};

/// How soon a sized stage takes a cluster.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Started {
        wave: Option<usize>,
        time: Option<Timestamp>,
    },
    Ready,
    Absent,
}

impl ReplicaSet {
    /// Pauses or resumes the set and individual clusters.
    pub(crate) fn set_pause(&mut self, pause: Pause) {
        let before = std::mem::replace(&mut self.pause, pause);
        let changed: Vec<ClusterName> = before
            .clusters
            .symmetric_difference(&self.pause.clusters)
            .cloned()
            .collect();
        for cluster in changed {
            let held = self.pause.clusters.contains(&cluster);
            self.set_cluster_pause(cluster, held);
        }
        if before.all != self.pause.all {
            self.observe_all_transit();
        }
    }

    /// Pauses or resumes one cluster, without visiting the others.
    pub(crate) fn set_cluster_pause(&mut self, cluster: ClusterName, held: bool) {
        if held {
            self.pause.clusters.insert(cluster.clone());
        } else {
            self.pause.clusters.remove(&cluster);
            self.note_return(&cluster);
        }
        let placements = self.placements.values_mut();
        for rollout in placements.filter_map(|it| it.rollout_mut()) {
            rollout.hold(&cluster, held, self.now);
        }
        self.observe_transit(&cluster);
        self.refill_sized_stages();
        self.dirty.insert(cluster);
    }

    /// Records the state of each cluster that has maintenance windows.
    pub(crate) fn set_windows(&mut self, windows: Arc<BTreeMap<ClusterName, WindowState>>) {
        let before = std::mem::replace(&mut self.windows, windows);
        for cluster in differences(&before, &self.windows) {
            if matches!(self.windows.get(&cluster), Some(WindowState::Invalid(_))) {
                self.invalid_windows.insert(cluster.clone());
            } else {
                self.invalid_windows.remove(&cluster);
            }
            self.update_absence(&cluster);
            if self.removal.released().contains(&cluster) {
                self.dirty.insert(cluster);
            }
        }
    }

    /// Notes that no deadline of a cluster counts from earlier, if it is on its way to a release.
    pub(crate) fn note_return(&mut self, cluster: &ClusterName) {
        if self
            .first_work(cluster)
            .is_some_and(|it| !has_succeeded(it))
        {
            self.returned.insert(cluster.clone(), self.now);
        } else {
            self.returned.remove(cluster);
        }
    }

    pub(crate) fn update_absence(&mut self, cluster: &ClusterName) {
        let (absence, now) = (self.absence(cluster), self.now);
        self.rollouts_mut()
            .for_each(|it| it.set_absence(cluster, absence, now));
        self.observe_transit(cluster);
        self.refill_sized_stages();
    }

    /// Has the sized stages choose again, among the clusters that can take the release now.
    fn refill_sized_stages(&mut self) {
        if !self.policy.sized_stages.is_empty() && self.policy.is(State::Rolling) {
            self.replan.get_or_insert(Replan::Clusters);
        }
    }

    /// Orders the clusters for the sized stages. One that has had its turn keeps its place, so that no
    /// stage gives a release to more clusters than it has.
    fn rank(&self, cluster: &ClusterName, before: Option<&Rollout>) -> Rank {
        let own = self.template_id();
        let work = self.first_work(cluster).filter(|it| {
            let has_left = it
                .failure
                .iter()
                .any(|it| own.is_some_and(|own| it.is_of(own)));
            has_left || Some(it.pin().revision) == own
        });
        let phase = before.and_then(|it| it.phase_of(cluster));
        if work.is_some() || phase.is_some_and(RolloutPhase::has_started) {
            Rank::Started {
                wave: before.and_then(|it| it.wave_of(cluster)),
                time: work.and_then(|it| it.started),
            }
        } else if self.is_held(cluster)
            || self.offline.contains_key(cluster)
            || self.absence(cluster).defers_start
        {
            Rank::Absent
        } else {
            Rank::Ready
        }
    }

    /// Sets the state of the sets on both sides of `dependsOn`. Costs O(clusters).
    pub(crate) fn set_dependencies(&mut self, dependencies: Dependencies) {
        let before = std::mem::replace(&mut self.dependencies, dependencies);
        if before.needs != self.dependencies.needs {
            self.block_clusters();
            for cluster in self.transit.at(Leg::Postponed).cloned().collect::<Vec<_>>() {
                self.observe_transit(&cluster);
            }
        }
        self.dirty.extend(self.removal.released().iter().cloned());
    }

    /// Keeps the clusters from starting in which a needed set is not healthy.
    fn block_clusters(&mut self) {
        for placement in self.placements.values_mut() {
            if let (Some(facts), Some(Ok(rollout))) = (&placement.facts, &mut placement.rollout) {
                for cluster in &facts.clusters {
                    let is_unmet = self.dependencies.first_unmet(cluster).is_some();
                    rollout.block(cluster, is_unmet);
                }
            }
        }
    }

    /// Advances the clock, expiring soak times and deadlines.
    pub(crate) fn tick(&mut self, now: Timestamp) {
        self.now = now;
        for rollout in self.placements.values_mut().filter_map(|p| p.rollout_mut()) {
            rollout.tick(now);
        }
        for cluster in self.transit.overdue(now) {
            self.observe_transit(&cluster);
        }
    }

    /// Returns when the next tick is due.
    pub fn wake_at(&self) -> Option<Timestamp> {
        let timers = [
            self.rollout_wake_at(),
            self.transit.wake_at(),
            self.awaits_undoing_until(),
        ]
        .into_iter()
        .flatten();
        let timers = timers.filter(|_| !self.is_being_deleted());
        timers.chain(self.removal.wake_at()).min()
    }

    /// Returns where the set is, for the sets on both sides of `dependsOn`. Costs O(works).
    pub fn presence(&self) -> Presence {
        let further = self.parts.all().map(|(key, _)| (key.cluster, false));
        let mut clusters: BTreeMap<_, _> = further.collect();
        // A template that has failed, or may still do so there, is nothing to build on.
        let goes_on =
            self.course() == Course::Forward && !self.policy.is_ahead && !self.is_being_deleted();
        let tally = self.tally();
        let soaks = tally.soaking + tally.timed_out + tally.deferred > 0;
        for (key, work) in &self.works {
            let counts = work.contribution.unpack();
            *clusters.entry(key.cluster.clone()).or_default() |= goes_on
                && counts.succeeded > counts.succeeded_degraded
                && !(soaks
                    && matches!(
                        self.phase_of(&key.cluster),
                        Some(
                            RolloutPhase::Soaking | RolloutPhase::TimedOut | RolloutPhase::Deferred
                        )
                    ));
        }
        Arc::new(clusters)
    }

    /// Rebuilds the rollouts if needed.
    pub(crate) fn plan(&mut self) {
        let (Some(current), Some(replan)) = (&self.template, self.replan) else {
            return;
        };
        self.replan = None;
        let absences = self.absences();
        let mut earlier: Vec<Arc<PlacementFacts>> = Vec::new();
        for reference in &current.placements {
            let facts = self
                .placements
                .get(&reference.name)
                .and_then(|it| it.facts.clone());
            let before = self.placements.get(&reference.name);
            let before = before.and_then(|it| it.order().filter(|_| replan == Replan::Clusters));
            let planned = facts
                .as_ref()
                .map(|it| self.new_rollout(reference, it, &earlier, before));
            let needs_standby = self.policy.fails && matches!(planned, Some(Err(_)));
            let standby = (facts.as_ref().filter(|_| needs_standby))
                .and_then(|it| self.new_standby(reference, it, &earlier, before));
            earlier.extend(facts);
            let Some(placement) = self.placements.get_mut(&reference.name) else {
                continue;
            };
            let before = placement.rollout.take();
            placement.standby = standby;
            placement.gates = PlacedGates::default();
            placement.rollout = planned.map(|planned| {
                planned.map(|(rollout, gates)| {
                    placement.gates = gates;
                    rollout
                })
            });
            let prefix = (current.placements.len() > 1).then_some(&*reference.name);
            let sized = &self.policy.sized_stages;
            let stages = placement.order().map(|it| Stages::of(it, sized, prefix));
            placement.stages = stages.unwrap_or_default();
            // After a change of clusters, it remains to say since when its gate has been closed.
            if replan == Replan::Template {
                placement.watched_since.clear();
            }
            if replan == Replan::Template || placement.gates.is_empty() {
                placement.interrupted = None;
            }
            placement
                .wait
                .take_if(|_| replan == Replan::Template || placement.gates.is_empty());
            let Some(rollout) = placement.rollout.as_mut().and_then(|r| r.as_mut().ok()) else {
                continue;
            };
            for cluster in &self.pause.clusters {
                rollout.hold(cluster, true, self.now);
            }
            for (cluster, absence) in &absences {
                rollout.set_absence(cluster, *absence, self.now);
            }
            if let (Some(Ok(before)), Replan::Clusters) = (&before, replan) {
                rollout.inherit_started(before);
            }
            for (cluster, names) in &placement.works {
                let first = names.iter().find_map(|name| {
                    let key = WorkKey {
                        cluster: cluster.clone(),
                        name: name.clone(),
                    };
                    let work = self.works.get(&key)?;
                    (!work.facts.deleting).then_some(&work.facts)
                });
                let work = first.filter(|work| self.inputs.is_current(current, cluster, work));
                record_progress(rollout, cluster, work, &self.policy, self.now);
            }
            if let Some(Ok(before)) = &before {
                rollout.inherit_times(before, self.now);
            }
            for cluster in self.unrendered.keys() {
                rollout.give_up(cluster, self.now);
            }
        }
        self.unplaced = self.new_unplaced();
        self.observe_all_transit();
        if !self.dependencies.needs.is_empty() {
            self.block_clusters();
        }
        self.recheck_gates();
    }

    /// Plans the rollout to the clusters of a placement that no `earlier` one selects.
    fn new_rollout(
        &self,
        reference: &PlacementRef,
        facts: &PlacementFacts,
        earlier: &[Arc<PlacementFacts>],
        before: Option<&Rollout>,
    ) -> Result<(Rollout, PlacedGates), PlanError> {
        let strategy =
            (reference.strategy.as_ref()).map_err(|it| PlanError::Strategy(it.clone()))?;
        let groups = facts.groups_for(strategy)?;
        let (rollout, unknown) = self.arrange(strategy, groups, facts, earlier, before);
        let around = Surroundings {
            placement: &reference.name,
            is_only_placement: self.placements.len() == 1,
            is_guarded: self.policy.is_guarded(),
            unknown_groups: &unknown,
        };
        let gates = self.policy.gates.place(&rollout, around);
        Ok((rollout, gates.map_err(PlanError::Gate)?))
    }

    /// Orders the clusters of a placement that cannot roll out, by what is valid of its strategy and groups.
    fn new_standby(
        &self,
        reference: &PlacementRef,
        facts: &PlacementFacts,
        earlier: &[Arc<PlacementFacts>],
        before: Option<&Rollout>,
    ) -> Option<Rollout> {
        let valid = reference.strategy.as_ref().ok();
        let strategy = valid.or(reference.salvaged.as_ref())?;
        let groups = (facts.groups_for(strategy))
            .unwrap_or_else(|_| Groups::from([(Group::default(), facts.clusters.clone())]));
        Some(self.arrange(strategy, groups, facts, earlier, before).0)
    }

    /// Returns a rollout over these groups, and those of them that can give no evidence.
    fn arrange(
        &self,
        strategy: &Strategy,
        mut groups: Groups,
        facts: &PlacementFacts,
        earlier: &[Arc<PlacementFacts>],
        before: Option<&Rollout>,
    ) -> (Rollout, Vec<String>) {
        let policy = &self.policy;
        for clusters in groups.values_mut() {
            clusters.retain(|cluster| !earlier.iter().any(|it| it.clusters.contains(cluster)));
        }
        let mut unknown = facts.unknown_groups(strategy);
        unknown.retain(|it| policy.is_guarded() && policy.sized_stages.source_of(it).is_none());
        let doubtful: Groups;
        (doubtful, groups) = groups
            .into_iter()
            .partition(|(it, _)| unknown.contains(&it.name));
        for (Group { index, .. }, clusters) in doubtful {
            let name = String::new();
            groups
                .entry(Group { index, name })
                .or_default()
                .extend(clusters);
        }
        if policy.gates.is_empty() {
            groups.retain(|_, clusters| !clusters.is_empty());
            let group = |name: &String| Group {
                index: -1,
                name: name.clone(),
            };
            groups.extend(unknown.iter().map(|it| (group(it), BTreeSet::new())));
        } else {
            groups = facts.with_empty_groups(groups, &unknown);
        }
        if !policy.sized_stages.is_empty() {
            groups = (policy.sized_stages).divide(groups, |it| self.rank(it, before));
        }
        let mut rollout = Rollout::new(strategy, &groups)
            .with_default_soak(policy.default_soak)
            .resumed_at(policy.resumed)
            .keeping_limit(policy.is_guarded());
        rollout.count_returns(policy.is(State::Rolling));
        rollout.grow(policy.grows());
        if policy.tolerates_in_stages {
            rollout = rollout.tolerating(strategy, CANARY);
        }
        if policy.is_undo() {
            rollout = rollout.without_soak().passing_returns();
        }
        (rollout, unknown)
    }
}
