//! An index of the clusters that change outside the rollout of the current release.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use jiff::Timestamp;
use muster_api::ClusterName;

/// How far such a cluster is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Leg {
    /// It is paused or absent, and gets an earlier revision later.
    Postponed,
    /// It gets an earlier revision in its turn.
    Queued,
    /// It gets that now.
    Moving,
    /// It has not applied that in time, or has none to get.
    Stuck,
    /// The stable release that it lacks cannot be written.
    Blocked,
    /// It is on its way to a release that no rollout judges.
    Finishing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) leg: Leg,
    /// The position of its wave. Later waves go back first.
    pub(crate) wave: usize,
    /// When time ends the leg.
    pub(crate) until: Option<Timestamp>,
    pub(crate) takes_slot: bool,
    /// Whether it goes back.
    pub(crate) is_return: bool,
}

impl Step {
    const fn is_pending_return(self) -> bool {
        self.is_return && matches!(self.leg, Leg::Queued | Leg::Moving)
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Transit {
    steps: HashMap<ClusterName, Step>,
    /// For each leg, its clusters by wave.
    legs: [BTreeSet<(usize, ClusterName)>; 6],
    timers: BTreeSet<(Timestamp, ClusterName)>,
    /// The number of clusters that go back, and are queued or moving.
    pending_returns: usize,
    /// The clusters that have gone back from the current release.
    pub(crate) returned: BTreeSet<ClusterName>,
    /// The clusters that a rollback leaves with another release than most.
    pub(crate) exceptions: BTreeMap<ClusterName, u32>,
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
            self.legs[old.leg as usize].remove(&(old.wave, cluster.clone()));
            if let Some(until) = old.until {
                self.timers.remove(&(until, cluster.clone()));
            }
            self.pending_returns -= usize::from(old.is_pending_return());
        }
        if let Some(new) = step {
            self.steps.insert(cluster.clone(), new);
            self.legs[new.leg as usize].insert((new.wave, cluster.clone()));
            self.timers
                .extend(new.until.map(|it| (it, cluster.clone())));
            self.pending_returns += usize::from(new.is_pending_return());
        }
        before
    }

    /// Returns the clusters of a leg, by wave and name.
    pub(crate) fn at(
        &self,
        leg: Leg,
    ) -> impl DoubleEndedIterator<Item = &ClusterName> + ExactSizeIterator {
        self.legs[leg as usize].iter().map(|it| &it.1)
    }

    pub(crate) fn has_in_wave(&self, leg: Leg, wave: usize) -> bool {
        let mut from = self.legs[leg as usize].range((wave, ClusterName::default())..);
        from.next().is_some_and(|it| it.0 == wave)
    }

    /// Returns whether a cluster is going back.
    pub(crate) fn is_returning(&self, cluster: &str) -> bool {
        self.get(cluster).is_some_and(Step::is_pending_return)
    }

    /// Returns whether a cluster is queued or moving.
    pub(crate) fn is_busy(&self) -> bool {
        self.at(Leg::Queued).len() + self.at(Leg::Moving).len() > 0
    }

    /// Returns the queued cluster that is next, unless a later wave is still moving.
    pub(crate) fn next(&self) -> Option<&ClusterName> {
        let (wave, cluster) = self.legs[Leg::Queued as usize].last()?;
        let moving = self.legs[Leg::Moving as usize].last();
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
