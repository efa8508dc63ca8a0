//! Summarizes a fleet: its replica sets, its clusters, and the works that no set owns.

mod alike;
mod failures;
mod selection;
mod work_states;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::ClusterName;
use muster_api::blockers::{Blocker, BlockerReason};
use muster_api::cluster::ManagedCluster;
use muster_api::conditions;
use muster_api::constants as names;
use muster_api::replicaset::{
    ManifestWorkReplicaSetStatus, ReleaseCount, ReplicaSetPhase, WaitsFor,
};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::RawManifestWork;
use muster_contract::clock::AgentClock;
use muster_contract::conditions::notes::PRUNING_DEFERRED;
use muster_contract::freeze::Freeze;
use muster_fleet::release::{Mark, Pin, Releases};
use muster_fleet::replicaset::{
    self, ClusterState, Holds, Pause, Progress, held_since, is_paused, owner_label, pending_removal,
};
use serde::{Deserialize, Serialize};

use crate::explain::{NodeState, State, WorkStart, agent_verdict, reasons, work_verdict};

pub use alike::Alike;
pub use failures::Failures;
pub use selection::DecisionLine;

/// Namespace and name of an object; the namespace of a work is its cluster.
pub type Id = (String, String);

/// The fields of a work needed for the report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkLine {
    /// The owner label. Empty if no set owns the work.
    pub owner: String,
    /// The release of its set that it has, or 0.
    pub release: u32,
    /// The release that its cluster ran before, if its agent has not reported on this one.
    pub before_unreported: Option<u32>,
    /// Its state, and the reason for it. Its time may be by the agent's clock.
    pub verdict: NodeState,
    /// Converts that time.
    pub start: WorkStart,
    /// Whether its current generation is applied.
    pub applied: bool,
    /// Whether its current generation is available.
    pub available: bool,
    /// What its agent says about objects that are in the cluster and not in the work.
    pub surplus: Option<String>,
}

impl WorkLine {
    fn verdict_by_hub_clock(&self, cluster: Option<&ClusterLine>) -> NodeState {
        let (clock, own) = (
            cluster.map(|it| it.clock).unwrap_or_default(),
            &self.verdict,
        );
        own.clone()
            .since(self.start.of_verdict(clock, &own.reason, own.since))
    }

    /// Summarizes a work, parsing only the conditions of its status.
    pub fn read(work: &RawManifestWork) -> Self {
        #[derive(Default, Deserialize)]
        struct Status {
            #[serde(default)]
            conditions: Option<Vec<Condition>>,
        }
        let meta = &work.metadata;
        let status = work.status.as_deref();
        let status = status.map(|raw| serde_json::from_str::<Option<Status>>(raw.get()));
        let labels = meta.labels.as_ref();
        let owner = labels.and_then(|labels| {
            labels.get(names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY)
        });
        let owner = owner.cloned().unwrap_or_default();
        let mark = meta
            .annotations
            .as_ref()
            .map(Mark::read)
            .unwrap_or_default();
        let release = mark.release;
        match status.transpose() {
            Ok(status) => {
                let all = status.flatten().unwrap_or_default().conditions;
                let all = all.unwrap_or_default();
                let generation = meta.generation.unwrap_or_default();
                let is_seen = all
                    .iter()
                    .any(|it| it.observed_generation == Some(generation));
                let is_true = |type_| conditions::is_true_for(&all, type_, generation);
                Self {
                    owner,
                    release,
                    before_unreported: mark.before.filter(|_| !is_seen).map(|it| it.release),
                    verdict: work_verdict(meta, &all),
                    start: WorkStart::of(meta),
                    applied: is_true(names::WORK_APPLIED),
                    available: is_true(names::WORK_AVAILABLE),
                    surplus: PRUNING_DEFERRED.find(&all).map(|it| it.message.clone()),
                }
            }
            Err(error) => {
                let message = format!("failed to parse its status: {error}");
                Self {
                    owner,
                    release,
                    before_unreported: None,
                    verdict: NodeState::new(State::Unknown, reasons::NOT_READ, message),
                    start: WorkStart::default(),
                    applied: false,
                    available: false,
                    surplus: None,
                }
            }
        }
    }
}

/// The fields of a replica set needed for the report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetLine {
    progress: Progress,
    is_removal_pending: bool,
    phase: Option<ReplicaSetPhase>,
    desired: i64,
    updated: i64,
    available: i64,
    degraded: i64,
    message: String,
    freeze: Option<String>,
    pause: Pause,
    holds: Holds,
    since: Option<Timestamp>,
    record: Option<Box<Releases>>,
    releases: Vec<ReleaseCount>,
    waits_for: Option<WaitsFor>,
    placements: Vec<String>,
    /// Whether a cluster of theirs has no work.
    has_unserved: bool,
    /// A bus misses an agent before its heartbeats do, or although they go on.
    offline: Option<Blocker>,
    /// Whether the hub cannot write some of its works, or has yet to give them new values.
    has_unwritten: bool,
}

/// The fields of a cluster needed for the report.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClusterLine {
    agent: NodeState,
    clock: AgentClock,
    is_paused: bool,
}

impl ClusterLine {
    /// Summarizes a cluster.
    pub fn read(cluster: &ManagedCluster) -> Self {
        Self {
            agent: agent_verdict(cluster),
            clock: AgentClock::of(cluster),
            is_paused: is_paused(cluster.metadata.annotations.as_ref()),
        }
    }
}

impl From<State> for ClusterState {
    fn from(state: State) -> Self {
        match state {
            State::Ok => Self::Ok,
            State::Waiting => Self::Waiting,
            State::Unknown => Self::Unknown,
            State::Failed => Self::Failed,
        }
    }
}

impl SetLine {
    /// Summarizes a set.
    pub fn read(set: &ManifestWorkReplicaSet) -> Self {
        let status = set.status.clone().unwrap_or_default();
        let blockers = status.blockers.as_deref().unwrap_or_default();
        let offline = BlockerReason::AgentOffline.find_in(blockers);
        let unwritten = [
            BlockerReason::NotRendered,
            BlockerReason::WriteRefused,
            BlockerReason::WorksOutdated,
        ];
        Self {
            offline: offline.cloned(),
            has_unwritten: blockers.iter().any(|it| unwritten.contains(&it.reason)),
            progress: Progress::from_set(set),
            is_removal_pending: pending_removal(&status).is_some(),
            phase: (status.phase.clone()).or_else(|| replicaset::Verdict::read(&status)?.phase()),
            desired: status.summary.desired_total,
            updated: status.summary.updated,
            available: status.summary.available,
            degraded: status.summary.degraded,
            message: message(&status),
            freeze: Freeze::read(set.metadata.annotations.as_ref()).describe(Timestamp::now()),
            pause: Pause::with_freeze(set.metadata.annotations.as_ref()),
            holds: Holds::read(set.metadata.annotations.as_ref()),
            since: (replicaset::failure_of(set).map(|it| it.time))
                .or_else(|| held_since(set.metadata.annotations.as_ref(), &status)),
            record: Releases::read(set.metadata.annotations.as_ref()).map(Box::new),
            releases: status.releases,
            waits_for: status.waits_for,
            placements: (set.spec.placement_refs.iter())
                .map(|it| it.name.clone())
                .collect(),
            has_unserved: status.summary.total < status.summary.desired_total,
        }
    }

    /// The works of another hub have other numbers.
    fn own_record(&self) -> Option<&Releases> {
        self.record.as_deref().filter(|it| !it.is_inherited)
    }

    /// An undo gives the manifests that a cluster has a new number, and leaves its work as it is.
    fn shown(&self, release: u32) -> u32 {
        let shown = self.own_record().and_then(|record| {
            let revision = record.get(release)?.revision;
            record.shown_for(Pin { revision, release })
        });
        shown.map_or(release, |it| it.number)
    }

    /// Tells the row of a cluster whether the set is paused there, or has a newer release than the one
    /// in its work, if it has a work.
    fn compare(&self, (namespace, name): &Id, release: Option<u32>, row: &mut ClusterRow) {
        let name = format!("{namespace}/{name}");
        if let Some(offline) = self.offline.as_ref().filter(|it| it.names(&row.name))
            && row.state < ClusterState::Unknown
        {
            row.take(ClusterState::Unknown, offline.since_in(&row.name), || {
                "its agent is offline".to_owned()
            });
        }
        let (record, release) = (self.own_record(), release.map(|it| self.shown(it)));
        let ahead = record.and_then(|it| match release {
            Some(release) => it.ahead_of(Some(it.get(release)?)),
            None => Some(&it.current),
        });
        let since = ahead.and_then(|it| it.time);
        let paused = self.holds.of_cluster(&row.name, since);
        let is_behind = release.is_none() || ahead.is_some();
        if self.pause.affects(&row.name, is_behind) {
            row.take(ClusterState::Paused, paused, || {
                format!("set {name} is paused or frozen")
            });
        } else if row.state == ClusterState::Paused && self.holds.names(&row.name) {
            // The cluster is paused for all sets, and only they know since when.
            row.since = row.since.into_iter().chain(paused).min();
        }
        if is_behind {
            row.take(ClusterState::Behind, since, || match release.zip(ahead) {
                Some((own, ahead)) => format!("set {name} has release {own} of {}", ahead.number),
                None => format!("set {name} has not arrived"),
            });
        }
        if let Some(ahead) = ahead {
            let newest = ahead.number;
            row.behind.insert(
                name,
                Lag {
                    release,
                    newest,
                    since,
                },
            );
        }
    }
}

/// OCM's CRD prunes the message, and keeps the conditions.
fn message(status: &ManifestWorkReplicaSetStatus) -> String {
    if !status.message.is_empty() {
        return status.message.clone();
    }
    let mut all: Vec<&str> = Vec::new();
    for kind in [
        names::MANIFEST_WORK_REPLICA_SET_CONDITION_READY,
        names::MANIFEST_WORK_REPLICA_SET_CONDITION_STALLED,
        names::MANIFEST_WORK_REPLICA_SET_CONDITION_REMOVAL_PENDING,
    ] {
        let own = conditions::find(&status.conditions, kind).map(|it| it.message.as_str());
        all.extend(own.filter(|own| !own.is_empty() && !all.iter().any(|it| it.contains(own))));
    }
    all.join("; ")
}

/// The objects fetched from a hub.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Fleet {
    /// The replica sets.
    pub sets: BTreeMap<Id, SetLine>,
    /// The works.
    pub works: BTreeMap<Id, WorkLine>,
    /// The clusters, by name.
    pub clusters: BTreeMap<String, ClusterLine>,
    /// The decisions of the placements. Without the works, they would mislead.
    pub decisions: BTreeMap<Id, DecisionLine>,
    /// The failed clusters of the sets that are not ready.
    pub failures: BTreeMap<Id, Failures>,
    /// The clusters of large sets whose works were not read.
    pub alike: BTreeMap<Id, Alike>,
}

/// A serializable status report for a fleet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct FleetReport {
    /// The worst state of any row.
    pub state: State,
    /// The replica sets.
    pub sets: Vec<SetRow>,
    /// The clusters.
    pub clusters: Vec<ClusterRow>,
    /// Works that belong to no replica set.
    pub works: Vec<WorkRow>,
    /// Objects that the clusters still have and the hub does not, as after a restore.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub surplus: Vec<SurplusRow>,
}

/// The objects that a set or a work without a set has left behind in some clusters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct SurplusRow {
    /// `set NAMESPACE/NAME` or `work NAME`.
    pub owner: String,
    /// The clusters.
    pub clusters: BTreeSet<String>,
    /// What the agent of the first one says. It names the objects.
    pub message: String,
}

/// A replica set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct SetRow {
    /// The namespace.
    pub namespace: String,
    /// The name.
    pub name: String,
    /// The overall state.
    pub state: State,
    /// The phase; absent while no cluster is selected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub phase: Option<ReplicaSetPhase>,
    /// Selected clusters.
    pub desired: i64,
    /// Clusters with the current template.
    pub updated: i64,
    /// Updated clusters where the set is available.
    pub available: i64,
    /// Clusters that were healthy at their last report, whichever release they have.
    pub healthy: i64,
    /// Clusters that have failed.
    pub failed: usize,
    /// The status message.
    pub message: String,
    /// What runs where.
    pub releases: Vec<ReleaseCount>,
    /// What keeps the rollout from going on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<WaitsFor>,
    /// Since when a failed release, a removal, an approval, a freeze, a pause or the lack of clusters holds it up.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
}

/// How far a cluster is behind in one set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Lag {
    /// The release in its work, if it has a work, or the one before that an offline agent has reported.
    pub release: Option<u32>,
    /// The release that it has yet to get.
    pub newest: u32,
    /// When that has started.
    pub since: Option<Timestamp>,
}

/// A cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ClusterRow {
    /// The name.
    pub name: String,
    /// The worst state of the cluster's works and agent.
    pub state: ClusterState,
    /// The sets in which it is behind, as `NAMESPACE/NAME`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub behind: BTreeMap<String, Lag>,
    /// Number of works.
    pub works: usize,
    /// Number of applied works.
    pub applied: usize,
    /// Number of available works.
    pub available: usize,
    /// Number of failed works.
    pub failing: usize,
    /// When the reported problem began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// Description of the worst problem.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// A work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct WorkRow {
    /// The target cluster.
    pub cluster: ClusterName,
    /// The name.
    pub name: String,
    /// The overall state.
    pub state: State,
    /// Machine-readable reason.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// Human-readable message.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// When the state began, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
}

impl ClusterRow {
    fn new(name: &str, cluster: Option<&ClusterLine>) -> Self {
        let mut row = Self {
            name: name.to_owned(),
            state: ClusterState::Ok,
            behind: BTreeMap::new(),
            works: 0,
            applied: 0,
            available: 0,
            failing: 0,
            since: None,
            message: String::new(),
        };
        if let Some(cluster) = cluster {
            row.merge("", &cluster.agent);
            if cluster.is_paused {
                row.take(ClusterState::Paused, None, || {
                    "it is paused for all sets".to_owned()
                });
            }
        }
        row
    }

    /// Merges the verdict on a work or agent into the row.
    fn merge(&mut self, prefix: &str, verdict: &NodeState) {
        if !verdict.is_ok() {
            self.take(verdict.state.into(), verdict.since, || {
                format!("{prefix}{}", verdict.message)
            });
        }
    }

    /// Keeps the worst problem. Ties go to the oldest.
    fn take(
        &mut self,
        state: ClusterState,
        since: Option<Timestamp>,
        message: impl FnOnce() -> String,
    ) {
        let age = |since: Option<Timestamp>| since.unwrap_or(Timestamp::MAX);
        if state > self.state || state == self.state && age(since) < age(self.since) {
            (self.state, self.since, self.message) = (state, since, message());
        }
    }
}

impl SurplusRow {
    fn add(
        all: &mut BTreeMap<String, Self>,
        set: Option<&Id>,
        cluster: &str,
        work: &str,
        message: &str,
    ) {
        let owner = set.map_or_else(
            || format!("work {work}"),
            |(namespace, name)| format!("set {namespace}/{name}"),
        );
        let row = all.entry(owner.clone()).or_insert_with(|| Self {
            owner,
            clusters: BTreeSet::new(),
            message: String::new(),
        });
        row.clusters.insert(cluster.to_owned());
        // A large set has several works in a cluster.
        if row.clusters.len() == 1 {
            let separator = if row.message.is_empty() { "" } else { "; " };
            row.message.extend([separator, message]);
        }
    }
}

impl Fleet {
    /// Builds a report for the whole fleet, or for the sets in one namespace and their works.
    pub fn report(&self, namespace: Option<&str>) -> FleetReport {
        let shown = |id: &Id| namespace.is_none_or(|namespace| id.0 == namespace);
        let sets: BTreeMap<String, &Id> = self
            .sets
            .keys()
            .filter(|id| shown(id))
            .map(|id| (owner_label(&id.0, &id.1), id))
            .collect();
        let mut clusters: BTreeMap<&str, ClusterRow> = BTreeMap::new();
        if namespace.is_none() {
            for (name, cluster) in &self.clusters {
                clusters.insert(name, ClusterRow::new(name, Some(cluster)));
            }
        }
        let mut failed: BTreeMap<&Id, BTreeSet<&str>> = BTreeMap::new();
        let mut health: BTreeMap<&Id, BTreeMap<&str, bool>> = BTreeMap::new();
        let (mut works, mut surplus) = (Vec::new(), BTreeMap::new());
        for ((cluster, name), work) in &self.works {
            let owner = sets.get(&work.owner).copied();
            if namespace.is_some() && owner.is_none() {
                continue;
            }
            let row = clusters
                .entry(cluster)
                .or_insert_with(|| ClusterRow::new(cluster, self.clusters.get(cluster)));
            let verdict = self.add_work(owner, name, work, row);
            if let Some(id) = owner.filter(|id| self.sets[*id].releases.is_empty()) {
                let own = health.entry(id).or_default();
                *own.entry(cluster.as_str()).or_insert(true) &= work.verdict.is_ok();
            }
            row.works += 1;
            row.applied += usize::from(work.applied);
            row.available += usize::from(work.available);
            if work.verdict.state == State::Failed {
                row.failing += 1;
                if let Some(set) = owner {
                    failed.entry(set).or_default().insert(cluster);
                }
            }
            if let Some(message) = &work.surplus {
                SurplusRow::add(&mut surplus, owner, cluster, name, message);
            }
            if owner.is_none() {
                works.push(WorkRow {
                    cluster: cluster.as_str().into(),
                    name: name.clone(),
                    state: verdict.state,
                    reason: verdict.reason,
                    message: verdict.message,
                    since: verdict.since,
                });
            }
        }
        self.add_alike(&mut clusters);
        self.add_unserved(&sets, &mut clusters);
        self.add_failures(shown, &mut failed, &mut clusters);
        let sets: Vec<SetRow> = self
            .sets
            .iter()
            .filter(|(id, _)| shown(id))
            .map(|(id, set)| {
                let failed = failed.get(id).map_or(0, BTreeSet::len);
                // A user who cannot list works may have only the hub's count.
                let degraded = set.degraded * i64::from(self.works.is_empty());
                let failed = failed.max(usize::try_from(degraded).unwrap_or_default());
                set.row(id, failed, health.get(id))
            })
            .collect();
        let mut clusters: Vec<ClusterRow> = clusters.into_values().collect();
        clusters.sort_by_key(|row| std::cmp::Reverse(row.state));
        let set_states = sets.iter().map(|row| row.state);
        let cluster_states = clusters.iter().map(|row| match row.state {
            ClusterState::Ok | ClusterState::Behind | ClusterState::Paused => State::Ok,
            ClusterState::Waiting => State::Waiting,
            ClusterState::Unknown => State::Unknown,
            ClusterState::Failed => State::Failed,
        });
        FleetReport {
            state: set_states.chain(cluster_states).max().unwrap_or_default(),
            sets,
            clusters,
            works,
            surplus: surplus.into_values().collect(),
        }
    }
}

impl SetLine {
    /// OCM's CRD prunes the releases. Then `by_works` says which clusters are healthy, if the user
    /// may list works.
    fn healthy(&self, by_works: Option<&BTreeMap<&str, bool>>) -> i64 {
        if !self.releases.is_empty() {
            return self.releases.iter().map(|it| i64::from(it.healthy)).sum();
        }
        by_works.map_or(self.available, |all| {
            all.values().copied().map(i64::from).sum()
        })
    }

    fn row(
        &self,
        (namespace, name): &Id,
        failed: usize,
        by_works: Option<&BTreeMap<&str, bool>>,
    ) -> SetRow {
        let has_failed = failed > 0 || self.phase == Some(ReplicaSetPhase::Failed);
        let state = if has_failed || self.is_removal_pending {
            State::Failed
        } else if self.progress == Progress::Ready {
            State::Ok
        } else {
            State::Waiting
        };
        let mut message = match self.progress {
            Progress::Unseen => "no hub has processed this generation".to_owned(),
            _ => self.message.clone(),
        };
        message.extend(self.freeze.iter().flat_map(|it| ["; ", it]));
        SetRow {
            namespace: namespace.clone(),
            name: name.clone(),
            state,
            phase: self.phase.clone(),
            desired: self.desired,
            updated: self.updated,
            available: self.available,
            healthy: self.healthy(by_works),
            failed,
            message,
            releases: self.releases.clone(),
            waits_for: self.waits_for.clone(),
            since: self.since,
        }
    }
}

#[cfg(test)]
mod tests;
