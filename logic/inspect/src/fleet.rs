//! Summarizes a fleet: its replica sets, its clusters, and the works that no set owns.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::ClusterName;
use muster_api::conditions;
use muster_api::constants as names;
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_api::replicaset::ReplicaSetPhase;
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::RawManifestWork;
use muster_contract::conditions::notes::PRUNING_DEFERRED;
use muster_contract::freeze::Freeze;
use muster_fleet::replicaset::{self, Progress, owner_label, pending_removal};
use serde::{Deserialize, Serialize};

use crate::explain::{NodeState, State, reasons, work_verdict};

/// Namespace and name of an object; the namespace of a work is its cluster.
pub type Id = (String, String);

/// The fields of a work needed for the report.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkLine {
    /// The owner label. Empty if no set owns the work.
    pub owner: String,
    /// Its state, and the reason for it.
    pub verdict: NodeState,
    /// Whether its current generation is applied.
    pub applied: bool,
    /// Whether its current generation is available.
    pub available: bool,
    /// What its agent says about objects that are in the cluster and not in the work.
    pub surplus: Option<String>,
}

impl WorkLine {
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
        match status.transpose() {
            Ok(status) => {
                let all = status.flatten().unwrap_or_default().conditions;
                let all = all.unwrap_or_default();
                let generation = meta.generation.unwrap_or_default();
                let is_true = |type_| conditions::is_true_for(&all, type_, generation);
                Self {
                    owner,
                    verdict: work_verdict(meta, &all),
                    applied: is_true(names::WORK_APPLIED),
                    available: is_true(names::WORK_AVAILABLE),
                    surplus: PRUNING_DEFERRED.find(&all).map(|it| it.message.clone()),
                }
            }
            Err(error) => {
                let message = format!("failed to parse its status: {error}");
                Self {
                    owner,
                    verdict: NodeState::new(State::Unknown, reasons::NOT_READ, message),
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
}

impl SetLine {
    /// Summarizes a set.
    pub fn read(set: &ManifestWorkReplicaSet) -> Self {
        let status = set.status.clone().unwrap_or_default();
        Self {
            progress: Progress::from_set(set),
            is_removal_pending: pending_removal(&status).is_some(),
            phase: (status.phase.clone()).or_else(|| replicaset::Verdict::read(&status)?.phase()),
            desired: status.summary.desired_total,
            updated: status.summary.updated,
            available: status.summary.available,
            degraded: status.summary.degraded,
            message: message(&status),
            freeze: Freeze::read(set.metadata.annotations.as_ref()).describe(Timestamp::now()),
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
    /// The [`agent_verdict`](crate::explain::agent_verdict) of each cluster, by name.
    pub clusters: BTreeMap<String, NodeState>,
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
    /// Clusters where the set is available.
    pub available: i64,
    /// Clusters with a failed work.
    pub failed: usize,
    /// The status message.
    pub message: String,
}

/// A cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ClusterRow {
    /// The name.
    pub name: String,
    /// The worst state of the cluster's works and agent.
    pub state: State,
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
    fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            state: State::Ok,
            works: 0,
            applied: 0,
            available: 0,
            failing: 0,
            since: None,
            message: String::new(),
        }
    }

    /// Merges the verdict on a work or agent into the row.
    fn merge(&mut self, prefix: &str, verdict: &NodeState) {
        let NodeState {
            state,
            message,
            since,
            ..
        } = verdict;
        if verdict.is_ok() {
            return;
        }
        // Report the worst problem. Ties go to the oldest.
        let age = |since: Option<Timestamp>| since.unwrap_or(Timestamp::MAX);
        let worse = *state > self.state;
        if worse || (*state == self.state && age(*since) < age(self.since)) {
            self.state = *state;
            self.since = *since;
            self.message = format!("{prefix}{message}");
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
            for (name, agent) in &self.clusters {
                let row = clusters
                    .entry(name)
                    .or_insert_with(|| ClusterRow::new(name));
                row.merge("", agent);
            }
        }
        let mut failed: BTreeMap<&Id, BTreeSet<&str>> = BTreeMap::new();
        let (mut works, mut surplus) = (Vec::new(), BTreeMap::new());
        for ((cluster, name), work) in &self.works {
            let owner = sets.get(&work.owner).copied();
            if namespace.is_some() && owner.is_none() {
                continue;
            }
            let row = clusters.entry(cluster).or_insert_with(|| {
                let mut row = ClusterRow::new(cluster);
                if let Some(agent) = self.clusters.get(cluster) {
                    row.merge("", agent);
                }
                row
            });
            row.works += 1;
            row.applied += usize::from(work.applied);
            row.available += usize::from(work.available);
            row.merge(&format!("{name}: "), &work.verdict);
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
                let verdict = work.verdict.clone();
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
        let sets: Vec<SetRow> = self
            .sets
            .iter()
            .filter(|(id, _)| shown(id))
            .map(|(id, set)| {
                // A user who cannot list works has only the hub's count.
                let failed = if self.works.is_empty() {
                    usize::try_from(set.degraded).unwrap_or_default()
                } else {
                    failed.get(id).map_or(0, BTreeSet::len)
                };
                set.row(id, failed)
            })
            .collect();
        let clusters: Vec<ClusterRow> = clusters.into_values().collect();
        let set_states = sets.iter().map(|row| row.state);
        let cluster_states = clusters.iter().map(|row| row.state);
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
    fn row(&self, (namespace, name): &Id, failed: usize) -> SetRow {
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
            failed,
            message,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::explain::agent_verdict;

    fn condition(type_: &str, status: &str, since: &str) -> Value {
        json!({"type": type_, "status": status, "observedGeneration": 1, "reason": "R",
            "message": format!("{type_} is {status}"), "lastTransitionTime": since})
    }

    /// Builds a set that the hub has processed.
    fn set(namespace: &str, name: &str, phase: &str, ready: &str) -> (Id, SetLine) {
        let since = "2026-01-01T00:00:00Z";
        let set = serde_json::from_value(json!({
            "metadata": {"namespace": namespace, "name": name, "generation": 1},
            "spec": {"placementRefs": [{"name": "all"}]},
            "status": {"phase": phase, "message": "so and so",
                "conditions": [condition("Ready", ready, since),
                    condition("Progressing", "False", since)],
                "summary": {"desiredTotal": 3, "updated": 2, "available": 1}}}))
        .unwrap();
        ((namespace.into(), name.into()), SetLine::read(&set))
    }

    fn work(cluster: &str, name: &str, owner: Option<&str>, conditions: &Value) -> (Id, WorkLine) {
        let key = "work.open-cluster-management.io/manifestworkreplicaset";
        let labels = owner.map_or(json!({}), |owner| json!({key: owner}));
        let work = serde_json::from_value(json!({
            "metadata": {"namespace": cluster, "name": name, "generation": 1, "labels": labels},
            "status": {"conditions": conditions}}))
        .unwrap();
        ((cluster.into(), name.into()), WorkLine::read(&work))
    }

    fn fleet() -> Fleet {
        let healthy = json!([
            condition("Applied", "True", "2026-01-01T00:00:00Z"),
            condition("Available", "True", "2026-01-01T00:00:00Z")
        ]);
        let failed = |at: &str| json!([condition("Applied", "False", at)]);
        let late = failed("2026-01-01T00:02:00Z");
        Fleet {
            sets: BTreeMap::from([
                set("default", "web", "Progressing", "False"),
                set("other", "db", "Ready", "True"),
            ]),
            works: BTreeMap::from([
                work("c1", "web-1", Some("default.web"), &healthy),
                work("c1", "db-1", Some("other.db"), &healthy),
                work("c2", "web-1", Some("default.web"), &late),
                work("c2", "own", None, &failed("2026-01-01T00:01:00Z")),
                work("c3", "web-1", Some("default.web"), &json!(null)),
            ]),
            clusters: BTreeMap::from([("c4".to_owned(), NodeState::default())]),
        }
    }

    #[test]
    fn a_fleet_is_summarized_by_set_and_cluster() {
        let report = fleet().report(None);
        assert_eq!(report.state, State::Failed);
        let sets: Vec<_> = report
            .sets
            .iter()
            .map(|row| (&*row.name, row.state, row.desired, row.failed))
            .collect();
        assert_eq!(
            sets,
            [("web", State::Failed, 3, 1), ("db", State::Ok, 3, 0)]
        );
        let clusters: Vec<_> = report
            .clusters
            .iter()
            .map(|row| {
                let numbers = [row.works, row.applied, row.available, row.failing];
                (&*row.name, row.state, numbers, &*row.message)
            })
            .collect();
        assert_eq!(
            clusters,
            [
                ("c1", State::Ok, [2, 2, 2, 0], ""),
                // The oldest failure is reported.
                ("c2", State::Failed, [2, 0, 0, 2], "own: Applied is False"),
                (
                    "c3",
                    State::Waiting,
                    [1, 0, 0, 0],
                    "web-1: no agent has processed it"
                ),
                ("c4", State::Ok, [0, 0, 0, 0], "")
            ]
        );
        assert_eq!(
            report.clusters[1].since,
            "2026-01-01T00:01:00Z".parse().ok()
        );
        let works: Vec<_> = report
            .works
            .iter()
            .map(|row| (&*row.cluster, &*row.name))
            .collect();
        assert_eq!(works, [("c2", "own")]);
    }

    #[test]
    fn a_namespace_report_covers_only_its_sets_and_their_works() {
        let report = fleet().report(Some("other"));
        assert_eq!(report.state, State::Ok);
        let clusters: Vec<_> = report
            .clusters
            .iter()
            .map(|row| (&*row.name, row.works))
            .collect();
        assert_eq!(
            (report.sets.len(), clusters, report.works.len()),
            (1, vec![("c1", 1)], 0)
        );
    }

    #[test]
    fn a_failed_set_is_reported_regardless_of_its_works() {
        let mut fleet = Fleet::default();
        fleet
            .sets
            .extend([set("default", "web", "Failed", "False")]);
        assert_eq!(fleet.report(None).state, State::Failed);
        let unseen = serde_json::from_value(json!({
            "metadata": {"namespace": "default", "name": "web", "generation": 1}, "spec": {}}));
        let unseen = SetLine::read(&unseen.unwrap());
        fleet.sets.insert(("default".into(), "web".into()), unseen);
        let report = fleet.report(None);
        assert_eq!(
            (report.state, &*report.sets[0].message),
            (State::Waiting, "no hub has processed this generation")
        );
    }

    #[test]
    fn an_offline_agent_makes_its_cluster_unknown() {
        let offline = serde_json::from_value(
            json!({"metadata": {}, "spec": {}, "status": {"conditions": [
            condition("ManagedClusterConditionAvailable", "Unknown", "2026-01-01T00:00:00Z")]}}),
        );
        let verdict = agent_verdict(&offline.unwrap());
        assert_eq!(
            (&*verdict.reason, verdict.since),
            ("AgentAway", "2026-01-01T00:00:00Z".parse().ok())
        );
        let mut fleet = fleet();
        fleet.clusters.insert("c1".to_owned(), verdict);
        for namespace in [None, Some("other")] {
            let row = &fleet.report(namespace).clusters[0];
            assert_eq!((&*row.name, row.state), ("c1", State::Unknown));
        }
    }

    #[test]
    fn an_invalid_status_is_unknown() {
        let (id, line) = work("c1", "odd", None, &json!(5));
        let fleet = Fleet {
            works: BTreeMap::from([(id, line)]),
            ..Fleet::default()
        };
        let report = fleet.report(None);
        assert_eq!(report.state, State::Unknown);
        assert!(
            report.works[0]
                .message
                .starts_with("failed to parse its status")
        );
    }
}
