//! Orders the decision groups of a placement into stages.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use muster_api::ClusterName;

use super::phase::RolloutPhase;
use super::strategy::{Order, Strategy};

/// The name of the decision group that `--canary` makes.
pub const CANARY: &str = "canary";

/// A decision group. Groups are ordered by index, then by name.
///
/// Differs from upstream: every group is included. Upstream iterates up to the number of indexes,
/// so a gap drops the highest groups. It also loses one of two groups that share an index.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Group {
    /// The index.
    pub index: i32,
    /// The name; may be empty.
    pub name: String,
}

/// The groups of a placement with their clusters.
pub type Groups = BTreeMap<Group, BTreeSet<ClusterName>>;

/// Clusters that roll out together, and their counters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Stage {
    /// The decision group, if the stage is for a single group.
    pub(super) group: Option<Group>,
    /// Whether the clusters that have gone back alone count as failures.
    pub(super) counts_returns: bool,
    /// Whether those exceed the limit only together with a cluster that is still failing.
    pub(super) passes_returns: bool,
    /// Maximum number of concurrent clusters. `None` means the whole group.
    pub(super) concurrency: Option<u32>,
    /// Whether it starts one cluster, then a tenth of them, and then the rest.
    pub(super) grows: bool,
    pub(super) max_failures: u32,
    /// Clusters that are neither started, held nor deferred.
    pub(super) waiting: BTreeSet<ClusterName>,
    /// Those of them that nothing outside the rollout blocks. `None` if that is all of them.
    pub(super) unblocked: Option<BTreeSet<ClusterName>>,
    /// Clusters that failed or timed out.
    pub(super) failing: BTreeSet<ClusterName>,
    /// Number of failing clusters that have not timed out.
    pub(super) recoverable: u32,
    /// Number of started clusters that have not applied the work yet.
    pub(super) started: u32,
    /// Number of progressing, failed and soaking clusters. Excludes `started`.
    pub(super) active: u32,
    pub(super) clusters: u32,
    pub(super) succeeded: BTreeSet<ClusterName>,
    pub(super) deferred: u32,
    pub(super) rolled_back: u32,
    /// When a cluster last succeeded or failed.
    pub(super) finished: Option<Timestamp>,
}

impl Stage {
    const fn new(group: Option<Group>, concurrency: Option<u32>, max_failures: u32) -> Self {
        Self {
            group,
            counts_returns: false,
            passes_returns: false,
            concurrency,
            grows: false,
            max_failures,
            waiting: BTreeSet::new(),
            unblocked: None,
            failing: BTreeSet::new(),
            recoverable: 0,
            started: 0,
            active: 0,
            clusters: 0,
            succeeded: BTreeSet::new(),
            deferred: 0,
            rolled_back: 0,
            finished: None,
        }
    }

    /// Returns the name of its group, else its index, or `rest` if it is not for one group.
    pub(super) fn label(&self) -> String {
        match &self.group {
            Some(group) if group.name.is_empty() => group.index.to_string(),
            Some(group) => group.name.clone(),
            None => "rest".to_owned(),
        }
    }

    /// Returns the index of its group, or else its label. The parts of a split group share its name.
    pub(super) fn index(&self) -> String {
        let group = self.group.as_ref();
        group.map_or_else(|| self.label(), |it| it.index.to_string())
    }

    /// Returns how many clusters may be under way now. A wave that grows ends with its last success, so
    /// another cluster takes the place of one that goes offline or goes back alone.
    pub(super) fn slots(&self) -> Option<u32> {
        let succeeded = size(self.succeeded.len());
        let mut wave_ends = [1, 1 + self.clusters.div_ceil(10)].into_iter();
        let end = wave_ends.find(|it| self.grows && succeeded < *it);
        end.map(|it| it - succeeded).or(self.concurrency)
    }

    /// Returns the cluster that starts next.
    pub(super) fn next(&self) -> Option<&ClusterName> {
        self.unblocked.as_ref().unwrap_or(&self.waiting).first()
    }

    /// Adds a cluster to those that wait, or removes it.
    pub(super) fn set_waiting(&mut self, cluster: &ClusterName, is_waiting: bool, blocked: bool) {
        set_member(&mut self.waiting, cluster, is_waiting);
        if blocked && self.unblocked.is_none() {
            self.unblocked = Some(self.waiting.clone());
        }
        if let Some(unblocked) = &mut self.unblocked {
            set_member(unblocked, cluster, is_waiting && !blocked);
        }
    }

    /// Updates the counters for a cluster that changes its phase.
    pub(super) fn count(&mut self, cluster: &ClusterName, before: RolloutPhase, now: RolloutPhase) {
        for (number, phase) in [
            (&mut self.started, RolloutPhase::Started),
            (&mut self.recoverable, RolloutPhase::Failed),
            (&mut self.deferred, RolloutPhase::Deferred),
            (&mut self.rolled_back, RolloutPhase::RolledBack),
        ] {
            *number += u32::from(now == phase);
            *number -= u32::from(before == phase);
        }
        self.active += u32::from(now.is_active());
        self.active -= u32::from(before.is_active());
        set_member(&mut self.failing, cluster, now.is_failing());
        if (before == RolloutPhase::Succeeded) != (now == RolloutPhase::Succeeded) {
            set_member(&mut self.succeeded, cluster, now == RolloutPhase::Succeeded);
        }
    }

    /// Returns whether the stage exceeds its failure limit.
    pub(super) fn exceeds_max_failures(&self) -> bool {
        let failures = self.failing.len() + self.returns();
        self.has_too_many_returns()
            || !self.failing.is_empty() && failures > self.max_failures as usize
    }

    /// Returns whether the clusters that have gone back alone exceed that limit by themselves. They may
    /// have failed while no placement selected them, or in another stage.
    pub(super) const fn has_too_many_returns(&self) -> bool {
        !self.passes_returns && self.returns() > self.max_failures as usize
    }

    /// Returns the number of clusters that have gone back alone, if those count as failures.
    pub(super) const fn returns(&self) -> usize {
        if self.counts_returns {
            self.rolled_back as usize
        } else {
            0
        }
    }

    /// Returns whether a cluster has succeeded, and all others have a result that it accepts or are absent.
    pub(super) fn has_passed(&self) -> bool {
        let is_idle = self.waiting.is_empty() && self.started + self.active == self.recoverable;
        is_idle && !self.succeeded.is_empty() && !self.exceeds_max_failures()
    }
}

/// Adds a cluster to a set, or removes it.
pub(super) fn set_member(all: &mut BTreeSet<ClusterName>, cluster: &ClusterName, is_member: bool) {
    if is_member {
        all.insert(cluster.clone());
    } else {
        all.remove(cluster);
    }
}

/// The stages in order, and the stage of each cluster. The first `mandatory` stages are mandatory.
pub(super) struct Plan {
    pub(super) stages: Vec<Stage>,
    pub(super) mandatory: usize,
    pub(super) members: Vec<(ClusterName, usize)>,
}

pub(super) fn size(clusters: usize) -> u32 {
    u32::try_from(clusters).unwrap_or(u32::MAX)
}

/// Puts the groups into stages.
///
/// Mandatory groups go first, one at a time, and tolerate no failures. The remaining groups form
/// one stage under `All` and `Progressive`, and one stage each under `ProgressivePerGroup`.
pub(super) fn plan(strategy: &Strategy, groups: &Groups) -> Plan {
    let (mut names, mut indexes) = (BTreeSet::new(), BTreeSet::new());
    for entry in &strategy.mandatory {
        if entry.group_name.is_empty() {
            indexes.insert(entry.group_index);
        } else {
            names.insert(&entry.group_name);
        }
    }
    let is_mandatory =
        |group: &Group| names.contains(&group.name) || indexes.contains(&group.index);
    let mut plan = Plan {
        stages: Vec::new(),
        mandatory: 0,
        members: Vec::new(),
    };
    let mut placed = BTreeSet::new();
    // A cluster that is in several groups belongs to the first.
    let mut claim = |clusters: &BTreeSet<ClusterName>| -> Vec<ClusterName> {
        let new = clusters
            .iter()
            .filter(|cluster| groups.len() == 1 || placed.insert((*cluster).clone()));
        new.cloned().collect()
    };
    for (group, clusters) in groups.iter().filter(|(group, _)| is_mandatory(group)) {
        let stage = plan.stages.len();
        plan.stages.push(Stage::new(Some(group.clone()), None, 0));
        plan.members
            .extend(claim(clusters).into_iter().map(|cluster| (cluster, stage)));
    }
    plan.mandatory = plan.stages.len();
    let others = groups.iter().filter(|(group, _)| !is_mandatory(group));
    match strategy.order {
        Order::All | Order::Progressive(_) => {
            let rest: Vec<ClusterName> = others.flat_map(|(_, clusters)| claim(clusters)).collect();
            let count = size(rest.len());
            let concurrency = match strategy.order {
                Order::Progressive(Some(concurrency)) => concurrency.concurrency(count),
                _ => count,
            };
            let stage = plan.stages.len();
            plan.members
                .extend(rest.into_iter().map(|cluster| (cluster, stage)));
            let all = size(plan.members.len());
            let max_failures = strategy.max_failures.failures(all);
            plan.stages
                .push(Stage::new(None, Some(concurrency), max_failures));
        }
        Order::PerGroup => {
            for (group, clusters) in others {
                let clusters = claim(clusters);
                let max_failures = strategy.max_failures.failures(size(clusters.len()));
                let stage = plan.stages.len();
                plan.stages
                    .push(Stage::new(Some(group.clone()), None, max_failures));
                plan.members
                    .extend(clusters.into_iter().map(|cluster| (cluster, stage)));
            }
        }
    }
    plan
}
