//! The rollout of one template over the clusters of one placement.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::time::Duration;

use jiff::Timestamp;
use muster_api::ClusterName;

use super::cluster::ClusterState;
use super::member::{Member, Timing, saturating_add};
use super::phase::{Report, RolloutPhase, Tally};
use super::stages::{Groups, Plan, Stage, plan, set_member, size};
use super::strategy::{Order, Strategy};

/// The clusters that suggest a template which cuts agents off, or fails wherever it arrives late.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Losses<'a> {
    /// How many have gone offline after they applied it, or have gone back alone.
    pub clusters: usize,
    /// The first of them by name.
    pub first: &'a str,
    /// How many have succeeded.
    pub succeeded: u32,
}

/// Tracks each cluster's progress and picks the next one to start. See the module documentation.
#[derive(Debug, Clone)]
pub struct Rollout {
    pub(super) timing: Timing,
    /// The most clusters that change at a time, in all stages together.
    pub(super) limit: Option<u32>,
    /// Whether its strategy is `All`.
    starts_all: bool,
    /// Whether clusters start only within that limit. OCM applies it to the last stage alone.
    pub(super) keeps_limit: bool,
    /// The clusters that change outside this rollout, and so take a slot.
    pub(super) occupied: BTreeSet<ClusterName>,
    pub(super) stages: Vec<Stage>,
    pub(super) mandatory: usize,
    pub(super) members: HashMap<ClusterName, Member>,
    /// Stages with waiting, just started or failing clusters. Scheduling skips the others.
    pub(super) busy: BTreeSet<usize>,
    /// Number of active clusters in the mandatory stages and in the remaining stages.
    active: [u32; 2],
    pub(super) tally: Tally,
    /// Number of clusters in phase `Started` that failed to apply the template.
    stuck: u32,
    /// Number of clusters in any phase that failed to apply the template.
    apply_failures: u32,
    /// Clusters in phase `Held`.
    pub(super) held: BTreeSet<ClusterName>,
    /// Clusters in phase `Deferred`.
    pub(super) deferred: BTreeSet<ClusterName>,
    /// The held and deferred clusters that do not have the template, by stage.
    pub(super) skipped: BTreeSet<(usize, ClusterName)>,
    /// Clusters that are [lost](Member::is_lost).
    pub(super) lost: BTreeSet<ClusterName>,
    /// See [`Rollout::take_late_changes`].
    pub(super) late_changes: BTreeSet<ClusterName>,
    /// Clusters in flight, oldest first.
    in_flight: BTreeSet<(Timestamp, ClusterName)>,
    timers: BTreeSet<(Timestamp, ClusterName)>,
}

/// The result of scanning stages for the next cluster.
enum Scan {
    /// The next cluster is in this stage.
    Open(usize),
    /// No cluster may start.
    Blocked,
    /// All stages are complete.
    Complete,
}

impl Rollout {
    /// Creates a rollout with every cluster waiting.
    pub fn new(strategy: &Strategy, groups: &Groups) -> Self {
        let Plan {
            stages,
            mandatory,
            members,
        } = plan(strategy, groups);
        let mut rollout = Self {
            timing: Timing {
                soak: strategy.soak,
                default_soak: Duration::ZERO,
                deadline: strategy.deadline,
                resumed: None,
            },
            limit: match strategy.order {
                Order::Progressive(Some(count)) => Some(count.concurrency(size(members.len()))),
                _ => None,
            },
            starts_all: strategy.order == Order::All,
            keeps_limit: false,
            occupied: BTreeSet::new(),
            stages,
            mandatory,
            members: HashMap::with_capacity(members.len()),
            busy: BTreeSet::new(),
            active: [0, 0],
            tally: Tally::default(),
            stuck: 0,
            apply_failures: 0,
            held: BTreeSet::new(),
            deferred: BTreeSet::new(),
            skipped: BTreeSet::new(),
            lost: BTreeSet::new(),
            late_changes: BTreeSet::new(),
            in_flight: BTreeSet::new(),
            timers: BTreeSet::new(),
        };
        // Collecting a set is much faster than inserting its items one by one.
        for run in members.chunk_by(|(_, a), (_, b)| a == b) {
            let (stage, clusters) = (run[0].1, run.iter().map(|(cluster, _)| cluster.clone()));
            rollout.stages[stage]
                .waiting
                .append(&mut clusters.collect());
            rollout.busy.insert(stage);
        }
        for (cluster, stage) in members {
            rollout.stages[stage].clusters += 1;
            rollout.tally.waiting += 1;
            rollout.members.insert(cluster, Member::new(stage));
        }
        rollout
    }

    /// Sets the soak time of the clusters in which pods are replaced, unless the strategy has one.
    #[must_use]
    pub const fn with_default_soak(mut self, soak: Duration) -> Self {
        self.timing.default_soak = soak;
        self
    }

    /// Lets a cluster succeed as soon as it is healthy.
    #[must_use]
    pub const fn without_soak(mut self) -> Self {
        self.timing.soak = Some(Duration::ZERO);
        self
    }

    /// Makes `maxConcurrency` hold in the mandatory groups too, and count the clusters that change
    /// outside this rollout.
    #[must_use]
    pub const fn keeping_limit(mut self, keeps_limit: bool) -> Self {
        self.keeps_limit = keeps_limit;
        self
    }

    /// Says whether the clusters that would all start at once do so in growing waves.
    pub fn grow(&mut self, grows: bool) {
        if let Some(stage) = self.stages.last_mut() {
            stage.grows = grows && self.starts_all;
        }
    }

    /// Returns its soak times and its deadline.
    pub const fn timing(&self) -> Timing {
        self.timing
    }

    /// Carries over the started clusters from an earlier rollout of the same template, after the
    /// selection or strategy changed.
    pub fn inherit_started(&mut self, before: &Self) {
        for (cluster, member) in &before.members {
            if let (RolloutPhase::Started, Some(since)) = (member.phase, member.since) {
                self.start(cluster, since);
            }
            if member.returned.is_some()
                && let Some(own) = self.members.get_mut(cluster)
            {
                own.returned = member.returned;
            }
        }
    }

    /// Carries over when an earlier rollout first saw each report that has no usable time, as from an
    /// agent whose clock is ahead. Otherwise each new plan would start its deadline or soak again.
    pub fn inherit_times(&mut self, before: &Self, now: Timestamp) {
        let is_undated = |it: Report| it.since.is_none() && it.state != ClusterState::ToApply;
        for (cluster, old) in &before.members {
            if old.report.is_some_and(is_undated)
                && old.since.is_some()
                && (self.members.get(cluster)).is_some_and(|it| it.report == old.report)
            {
                self.update_phase(cluster, old.since, now);
            }
        }
    }

    /// Records a cluster's progress. `None` means its work does not have the template. Ignores
    /// clusters of other placements.
    pub fn report(&mut self, cluster: &str, report: Option<Report>, now: Timestamp) {
        let Some(member) = self.members.get_mut(cluster) else {
            return;
        };
        let before = member.phase;
        if member.report == report && (report.is_some() || !before.is_active())
            || before == RolloutPhase::RolledBack
        {
            return;
        }
        let Some(reported) = report else {
            member.report = None;
            return self.wait_for_template(cluster);
        };
        let was_under_way = before.is_in_flight()
            || before == RolloutPhase::Failed
            || matches!(before, RolloutPhase::Deferred | RolloutPhase::Held)
                && member.state() != ClusterState::Succeeded
                && member.started.is_some();
        let started = reported.started.or(member.started);
        let stale_success =
            reported.state == ClusterState::Succeeded && was_under_way && reported.since <= started;
        // The time of an agent whose clock is ahead or behind says nothing, so the first report counts.
        let is_repeated = member.report.is_some_and(|it| it.state == reported.state)
            && member.started == started
            && match reported.state {
                ClusterState::ToApply => false,
                ClusterState::Progressing | ClusterState::Failed => reported.since.is_none(),
                ClusterState::Succeeded => reported.since.is_none_or(|it| Some(it) < started),
            };
        let since = if is_repeated && member.since.is_some() {
            member.since
        } else if stale_success {
            // The conditions have not transitioned since the previous template, so their timestamps
            // are stale. Count the success from now.
            Some(now)
        } else if reported.state == ClusterState::ToApply {
            started
        } else {
            Some(
                reported
                    .since
                    .map_or(now, |since| started.map_or(since, |at| since.max(at))),
            )
        };
        if member.started != started {
            member.interrupted = None;
        } else if before == RolloutPhase::Soaking
            && reported.observed_seconds.is_some()
            && reported.state != ClusterState::Succeeded
        {
            member.interrupted.get_or_insert(now);
        }
        if reported.is_late {
            // An earlier hub may have seen it return.
            member.returned.get_or_insert(now);
        }
        member.changed = match member.report {
            Some(last) if last.state != reported.state => Some(now),
            Some(_) if member.started == started => member.changed,
            _ => None,
        };
        (member.report, member.started) = (report, started);
        self.update_phase(cluster, since, now);
    }

    /// Updates the phase of a cluster whose work does not have the template.
    pub(super) fn wait_for_template(&mut self, cluster: &str) {
        if let Some(member) = self.members.get_mut(cluster)
            && member.phase != RolloutPhase::RolledBack
            && let next = member.phase_without_template()
            && next != RolloutPhase::Started
        {
            member.started = None;
            self.set_phase(cluster, next, None, None);
        }
    }

    /// Records whether a cluster failed to apply the template. That is a result, so the cluster is
    /// [stuck](Rollout::stuck) until its deadline, even if it is offline.
    pub fn set_apply_failed(&mut self, cluster: &str, apply_failed: bool) {
        if !apply_failed && self.apply_failures == 0 {
            return; // the common case
        }
        if let Some(member) = self.members.get_mut(cluster)
            && member.apply_failed != apply_failed
        {
            let was = member.is_stuck();
            self.apply_failures += u32::from(apply_failed);
            self.apply_failures -= u32::from(member.apply_failed);
            member.apply_failed = apply_failed;
            self.stuck += u32::from(member.is_stuck());
            self.stuck -= u32::from(was);
        }
    }

    /// Keeps a cluster from starting, or lets it. Unlike a paused one, it holds back later stages.
    pub fn block(&mut self, cluster: &ClusterName, blocked: bool) {
        if let Some(member) = self.members.get_mut(cluster)
            && std::mem::replace(&mut member.blocked, blocked) != blocked
        {
            let is_waiting = member.phase == RolloutPhase::Waiting;
            self.stages[member.stage].set_waiting(cluster, is_waiting, blocked);
        }
    }

    /// Fails a cluster that cannot get the template, and frees its slot. A report of `None` makes it
    /// wait again.
    pub fn give_up(&mut self, cluster: &str, now: Timestamp) {
        if let Some(member) = self.members.get_mut(cluster)
            && member.phase != RolloutPhase::RolledBack
        {
            member.report = Some(Report {
                state: ClusterState::Failed,
                since: None,
                started: None,
                has_replaced_pods: false,
                observed_seconds: None,
                is_held: false,
                is_late: false,
            });
            self.set_phase(cluster, RolloutPhase::TimedOut, Some(now), None);
        }
    }

    /// Starts and returns the next cluster, if the strategy allows one.
    pub fn next(&mut self, now: Timestamp) -> Option<ClusterName> {
        let cluster = self.next_in(self.next_stage()?).cloned()?;
        self.start(&cluster, now);
        Some(cluster)
    }

    /// Returns the stage of the cluster that [`Rollout::next`] would start.
    pub fn next_stage(&self) -> Option<usize> {
        let scan = match self.open_stage(0..self.mandatory, self.active[0]) {
            Scan::Complete => self.open_stage(self.mandatory..self.stages.len(), self.active[1]),
            mandatory => mandatory,
        };
        match scan {
            Scan::Open(stage) if self.too_many_losses().is_none() => {
                self.next_in(stage).map(|_| stage)
            }
            Scan::Open(_) | Scan::Blocked | Scan::Complete => None,
        }
    }

    /// Returns the cluster of an open stage that starts next, if a slot is free or it has one.
    fn next_in(&self, number: usize) -> Option<&ClusterName> {
        let stage = &self.stages[number];
        if self.limit.is_none() || !self.keeps_limit {
            return stage.next();
        }
        let startable = stage.unblocked.as_ref().unwrap_or(&stage.waiting);
        let has_slot = self.occupied.iter().find(|it| startable.contains(*it));
        let has_slot = has_slot.filter(|_| Some(self.in_turn()) < self.limit);
        let next = has_slot.or_else(|| stage.next().filter(|_| self.has_free_slot(true)));
        next.filter(|_| !stage.exceeds_max_failures())
    }

    const fn in_turn(&self) -> u32 {
        self.tally.started + self.active[0] + self.active[1]
    }

    /// Returns whether one more cluster may change. The rollout's own clusters count if it `goes_on`.
    pub fn has_free_slot(&self, goes_on: bool) -> bool {
        let used =
            size(self.occupied.len()).saturating_add(if goes_on { self.in_turn() } else { 0 });
        self.limit.is_none_or(|limit| used < limit)
    }

    /// Returns whether it has a `maxConcurrency`.
    pub const fn is_limited(&self) -> bool {
        self.limit.is_some()
    }

    /// Records whether a cluster changes outside this rollout.
    pub fn set_occupied(&mut self, cluster: &ClusterName, is_occupied: bool) {
        if self.limit.is_some() && self.members.contains_key(cluster) {
            set_member(&mut self.occupied, cluster, is_occupied);
        }
    }

    /// Returns the first cluster that changes outside this rollout, if it keeps others waiting.
    pub fn awaited_slot(&self) -> Option<&ClusterName> {
        let is_full = self.keeps_limit && self.tally.waiting > 0 && !self.has_free_slot(true);
        self.occupied.first().filter(|_| is_full)
    }

    /// Returns the losses if they are too many to go on: at least two, and more than the successes.
    pub fn too_many_losses(&self) -> Option<Losses<'_>> {
        let (clusters, succeeded) = (self.lost.len(), self.tally.succeeded);
        let first = self.lost.first()?.as_str();
        (clusters > succeeded.max(1) as usize).then_some(Losses {
            clusters,
            first,
            succeeded,
        })
    }

    fn start(&mut self, cluster: &str, now: Timestamp) {
        let deadline = self
            .timing
            .deadline
            .map(|deadline| saturating_add(now, deadline));
        if let Some(member) = self.members.get_mut(cluster)
            && member.phase == RolloutPhase::Waiting
        {
            member.started = Some(now);
            self.occupied.remove(cluster);
            self.set_phase(cluster, RolloutPhase::Started, Some(now), deadline);
        }
    }

    /// Expires soak times and deadlines. Costs O(clusters that change phase).
    pub fn tick(&mut self, now: Timestamp) {
        while let Some((at, cluster)) = self.timers.first()
            && *at <= now
        {
            let cluster = cluster.clone();
            let Some(member) = self.members.get(&cluster) else {
                return; // every timer belongs to a member
            };
            self.update_phase(&cluster, member.since, now);
        }
    }

    /// Returns when [`Rollout::tick`] is next due.
    pub fn wake_at(&self) -> Option<Timestamp> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Returns a cluster's phase, or `None` if it is not part of this rollout.
    pub fn phase_of(&self, cluster: &str) -> Option<RolloutPhase> {
        self.members.get(cluster).map(|member| member.phase)
    }

    /// Returns when a report has last changed the state of a cluster, if this hub has seen that.
    pub fn changed_at(&self, cluster: &str) -> Option<Timestamp> {
        self.members.get(cluster)?.changed
    }

    /// Returns the cluster counts by phase.
    pub const fn tally(&self) -> Tally {
        self.tally
    }

    /// Returns the number of started clusters that failed to apply the template.
    pub const fn stuck(&self) -> u32 {
        self.stuck
    }

    /// Returns the end time and cluster of the next soak to finish.
    pub fn next_soak_end(&self) -> Option<(Timestamp, &str)> {
        let mut timers = self.timers.iter();
        let next =
            timers.find(|(_, cluster)| self.phase_of(cluster) == Some(RolloutPhase::Soaking));
        let cluster = &next?.1;
        let member = self.members.get(cluster)?;
        Some((
            saturating_add(member.since?, member.soak(self.timing)),
            cluster,
        ))
    }

    /// Returns a copy with its counts recomputed from scratch, for consistency checks.
    #[must_use]
    pub fn recounted(&self) -> Self {
        let mut copy = self.clone();
        copy.tally = Tally::default();
        copy.stuck = 0;
        for member in self.members.values() {
            *copy.tally.slot(member.phase) += 1;
            copy.stuck += u32::from(member.is_stuck());
        }
        copy
    }

    /// Returns the cluster that has been in flight longest, with the start of its phase.
    pub fn oldest_in_flight(&self) -> Option<(Timestamp, &str)> {
        let first = self.in_flight.first();
        first.map(|(since, cluster)| (*since, &**cluster))
    }

    /// Finds the stage of the next cluster. Visits only busy stages.
    fn open_stage(&self, stages: Range<usize>, active: u32) -> Scan {
        let (mut started, mut failed) = (0, 0);
        for &number in self.busy.range(stages.clone()) {
            let stage = &self.stages[number];
            if let Some(concurrency) = stage.slots() {
                // A stage with a concurrency limit is the only one in its range.
                let full = stage.started + stage.active >= concurrency;
                return if full || stage.exceeds_max_failures() || stage.next().is_none() {
                    Scan::Blocked
                } else {
                    Scan::Open(number)
                };
            }
            // An active cluster in any group, even a later one, blocks the next group. Tolerated
            // failures do not.
            if number != stages.start && active + started > failed {
                return Scan::Blocked;
            }
            if stage.next().is_some() {
                return Scan::Open(number);
            }
            if stage.exceeds_max_failures() || !stage.waiting.is_empty() {
                return Scan::Blocked;
            }
            started += stage.started;
            failed += stage.recoverable;
        }
        // Mandatory stages must complete before any other stage starts.
        if active + started > 0 {
            Scan::Blocked
        } else {
            Scan::Complete
        }
    }

    /// Derives the phase of a started cluster from its report and the current time.
    pub(super) fn update_phase(&mut self, cluster: &str, since: Option<Timestamp>, now: Timestamp) {
        if let Some(member) = self.members.get(cluster) {
            let (phase, wake) = member.judge(self.timing, since, now);
            self.set_phase(cluster, phase, since, wake);
        }
    }

    /// Sets when the hub came back to this rollout after it was away.
    #[must_use]
    pub const fn resumed_at(mut self, time: Option<Timestamp>) -> Self {
        self.timing.resumed = time;
        self
    }

    /// Changes a cluster's phase and updates all counters. Every phase change goes through here.
    pub(super) fn set_phase(
        &mut self,
        cluster: &str,
        phase: RolloutPhase,
        since: Option<Timestamp>,
        wake: Option<Timestamp>,
    ) {
        let Some((cluster, _)) = self.members.get_key_value(cluster) else {
            return;
        };
        let cluster = cluster.clone();
        let Some(member) = self.members.get_mut(&cluster) else {
            return;
        };
        let was_stuck = member.is_stuck();
        let before = std::mem::replace(&mut member.phase, phase);
        self.stuck += u32::from(member.is_stuck());
        self.stuck -= u32::from(was_stuck);
        if let Some(at) = member.wake.take() {
            self.timers.remove(&(at, cluster.clone()));
        }
        if before.is_in_flight()
            && let Some(since) = member.since
        {
            self.in_flight.remove(&(since, cluster.clone()));
        }
        (member.since, member.wake) = (since, wake);
        member
            .interrupted
            .take_if(|_| phase == RolloutPhase::Succeeded);
        if let Some(at) = wake {
            self.timers.insert((at, cluster.clone()));
        }
        if phase.is_in_flight()
            && let Some(since) = since
        {
            self.in_flight.insert((since, cluster.clone()));
        }
        set_member(&mut self.held, &cluster, phase == RolloutPhase::Held);
        set_member(
            &mut self.deferred,
            &cluster,
            phase == RolloutPhase::Deferred,
        );
        let is_counted =
            phase == RolloutPhase::RolledBack && self.stages[member.stage].counts_returns;
        set_member(&mut self.lost, &cluster, member.is_lost() && !is_counted);
        let has_result = phase == RolloutPhase::Succeeded || phase.is_failing();
        let is_absent = matches!(phase, RolloutPhase::Deferred | RolloutPhase::Held);
        if is_absent || phase.is_failing() || has_result && member.is_late() {
            self.late_changes.insert(cluster.clone());
        }
        if is_absent && member.report.is_none() {
            self.skipped.insert((member.stage, cluster.clone()));
        } else if !self.skipped.is_empty() {
            self.skipped.remove(&(member.stage, cluster.clone()));
        }
        *self.tally.slot(before) -= 1;
        *self.tally.slot(phase) += 1;
        let (number, blocked) = (member.stage, member.blocked);
        let active = &mut self.active[usize::from(number >= self.mandatory)];
        let stage = &mut self.stages[number];
        *active += u32::from(phase.is_active());
        *active -= u32::from(before.is_active());
        stage.count(&cluster, before, phase);
        if has_result {
            stage.finished = stage.finished.max(since);
        }
        let is_waiting = phase == RolloutPhase::Waiting;
        if is_waiting != (before == RolloutPhase::Waiting) {
            stage.set_waiting(&cluster, is_waiting, blocked);
        }
        let has_failures = !stage.failing.is_empty() || stage.has_too_many_returns();
        if stage.waiting.is_empty() && !has_failures && stage.started == 0 {
            self.busy.remove(&number);
        } else {
            self.busy.insert(number);
        }
    }
}
