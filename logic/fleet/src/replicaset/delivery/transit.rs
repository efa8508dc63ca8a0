//! An index of the clusters that change outside the rollout of the current release.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use jiff::Timestamp;
use muster_api::ClusterName;

use crate::release::RevisionId;

/// How far such a cluster is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// It is paused or absent, and gets an earlier revision later.
    Postponed,
    /// It gets an earlier revision in its turn.
    Queued,
    /// It gets that now.
    Moving,
    /// It has not applied that in time, or has none to get.
    Stuck,
    /// It is still busy with a release that is no longer the current one.
    Finishing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) stage: Stage,
    /// The position of its wave. Later waves go back first.
    pub(crate) wave: usize,
    /// Its deadline, while it takes a slot.
    pub(crate) until: Option<Timestamp>,
    /// Whether it goes back.
    pub(crate) is_return: bool,
}

impl Step {
    const fn is_pending_return(self) -> bool {
        self.is_return && matches!(self.stage, Stage::Queued | Stage::Moving)
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Transit {
    steps: HashMap<ClusterName, Step>,
    /// For each stage, its clusters by wave.
    stages: [BTreeSet<(usize, ClusterName)>; 5],
    timers: BTreeSet<(Timestamp, ClusterName)>,
    /// The number of clusters that go back, and are queued or moving.
    pending_returns: usize,
    /// The clusters that have gone back from the current release.
    pub(crate) returned: BTreeSet<ClusterName>,
    /// The clusters that a rollback leaves with another revision than most.
    pub(crate) exceptions: BTreeMap<ClusterName, RevisionId>,
}

impl Transit {
    pub(crate) fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    pub(crate) fn get(&self, cluster: &str) -> Option<Step> {
        self.steps.get(cluster).copied()
    }

    /// Replaces the step of a cluster, and returns the one before.
    pub(crate) fn set(&mut self, cluster: &ClusterName, step: Option<Step>) -> Option<Step> {
        let before = self.get(cluster);
        if before == step {
            return before;
        }
        if let Some(old) = self.steps.remove(cluster) {
            self.stages[old.stage as usize].remove(&(old.wave, cluster.clone()));
            if let Some(until) = old.until {
                self.timers.remove(&(until, cluster.clone()));
            }
            self.pending_returns -= usize::from(old.is_pending_return());
        }
        if let Some(new) = step {
            self.steps.insert(cluster.clone(), new);
            self.stages[new.stage as usize].insert((new.wave, cluster.clone()));
            self.timers
                .extend(new.until.map(|it| (it, cluster.clone())));
            self.pending_returns += usize::from(new.is_pending_return());
        }
        before
    }

    /// Returns the clusters of a stage, by wave and name.
    pub(crate) fn at(
        &self,
        stage: Stage,
    ) -> impl DoubleEndedIterator<Item = &ClusterName> + ExactSizeIterator {
        self.stages[stage as usize].iter().map(|it| &it.1)
    }

    /// Returns the queued cluster that is next, unless a later wave is still moving.
    pub(crate) fn next(&self) -> Option<&ClusterName> {
        let (wave, cluster) = self.stages[Stage::Queued as usize].last()?;
        let moving = self.stages[Stage::Moving as usize].last();
        moving.is_none_or(|it| it.0 <= *wave).then_some(cluster)
    }

    /// Returns every cluster that it knows. Some appear twice.
    pub(crate) fn clusters(&self) -> impl Iterator<Item = &ClusterName> {
        let all = self.steps.keys().chain(&self.returned);
        all.chain(self.exceptions.keys())
    }

    pub(crate) const fn pending_returns(&self) -> usize {
        self.pending_returns
    }

    /// Returns the clusters whose deadline has passed.
    pub(crate) fn overdue(&self, now: Timestamp) -> Vec<ClusterName> {
        let due = self.timers.iter().take_while(|(at, _)| *at <= now);
        due.map(|it| it.1.clone()).collect()
    }

    pub(crate) fn wake_at(&self) -> Option<Timestamp> {
        self.timers.first().map(|it| it.0)
    }
}
