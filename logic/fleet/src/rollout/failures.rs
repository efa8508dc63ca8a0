//! The failed clusters of a rollout, and whether they are too many.

use jiff::Timestamp;
use muster_api::ClusterName;

use super::engine::Rollout;
use super::phase::RolloutPhase;
use super::stages::Group;
use super::strategy::Strategy;

/// Details of a rollout that stopped because it exceeded `maxFailures`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stopped<'a> {
    /// The failing group, if failures are counted per group.
    pub group: Option<&'a Group>,
    /// Number of failed clusters.
    pub failures: usize,
    /// Number of failures allowed.
    pub allowed: u32,
    /// The first failed cluster by name.
    pub first: &'a str,
}

impl Rollout {
    /// Lets every mandatory group but a canary have as many failures as the rest.
    #[must_use]
    pub fn tolerating(mut self, strategy: &Strategy, canary: &str) -> Self {
        let mandatory = self.stages[..self.mandatory].iter_mut();
        for stage in mandatory.filter(|it| it.label() != canary) {
            stage.max_failures = strategy.max_failures.failures(stage.clusters);
        }
        self
    }

    /// Says whether the clusters that have gone back alone count against `maxFailures`.
    pub fn count_returns(&mut self, counts_returns: bool) {
        for stage in &mut self.stages {
            stage.counts_returns = counts_returns;
        }
    }

    /// Lets it go on however many clusters have gone back alone, as an undo must.
    #[must_use]
    pub fn passing_returns(mut self) -> Self {
        for stage in &mut self.stages {
            stage.passes_returns = true;
        }
        self
    }

    /// Returns how many clusters of a wave may fail.
    pub fn max_failures(&self, wave: usize) -> u32 {
        self.stages.get(wave).map_or(0, |it| it.max_failures)
    }

    /// Returns the clusters that timed out, ordered by stage and name.
    pub fn timed_out(&self) -> impl Iterator<Item = &str> {
        let failing = self.stages.iter().flat_map(|stage| &stage.failing);
        failing
            .map(|cluster| &**cluster)
            .filter(|cluster| self.phase_of(cluster) == Some(RolloutPhase::TimedOut))
    }

    /// Returns when a cluster timed out, if it did.
    pub fn timed_out_at(&self, cluster: &str) -> Option<Timestamp> {
        let member = self.members.get(cluster)?;
        let since = member
            .since
            .filter(|_| member.phase == RolloutPhase::TimedOut)?;
        member.deadline(self.timing, since)
    }

    /// Returns the failure details if too many failures keep waiting clusters from starting.
    pub fn stopped(&self) -> Option<Stopped<'_>> {
        if self.tally.waiting == 0 {
            return None;
        }
        self.too_many_failures(None)
    }

    /// Returns whether a cluster has failed. One that has been failing since `retried` or before only
    /// counts once it times out.
    pub fn has_failed(&self, cluster: &str, retried: Option<Timestamp>) -> bool {
        self.members.get(cluster).is_some_and(|it| {
            it.phase == RolloutPhase::TimedOut
                || it.phase == RolloutPhase::Failed && (retried.is_none() || it.since > retried)
        })
    }

    /// Returns the first cluster of a stage that has gone back alone, if too many have. Only then does it
    /// cost O(clusters).
    fn first_excess_return(&self, number: usize) -> Option<&ClusterName> {
        if !self.stages.get(number)?.has_too_many_returns() {
            return None;
        }
        let all = self.members.iter();
        all.filter(|(_, it)| it.stage == number && it.phase == RolloutPhase::RolledBack)
            .map(|(cluster, _)| cluster)
            .min()
    }

    /// Returns the details if clusters of a stage [have failed](Self::has_failed), or too many have gone
    /// back alone.
    pub fn failures_in(&self, number: usize, retried: Option<Timestamp>) -> Option<Stopped<'_>> {
        let stage = self.stages.get(number)?;
        let failed = || {
            let failing = stage.failing.iter();
            failing.filter(|it| self.has_failed(it, retried))
        };
        let first = failed()
            .next()
            .or_else(|| self.first_excess_return(number))?;
        Some(Stopped {
            group: stage.group.as_ref(),
            first: first.as_str(),
            failures: retried.map_or(stage.failing.len(), |_| failed().count()) + stage.returns(),
            allowed: stage.max_failures,
        })
    }

    /// Returns the details if more clusters of a stage [have failed](Self::has_failed) than it allows.
    pub fn too_many_failures(&self, retried: Option<Timestamp>) -> Option<Stopped<'_>> {
        if self.tally.failed + self.tally.timed_out + self.tally.rolled_back == 0 {
            return None;
        }
        let stages = self.busy.iter().copied();
        stages
            .filter(|it| self.stages[*it].exceeds_max_failures())
            .filter_map(|it| self.failures_in(it, retried))
            .find(|it| it.failures > it.allowed as usize)
    }
}
