//! The snapshot that an aggregator publishes.

use std::collections::{BTreeMap, HashMap};

use actix::{Handler, MessageResult};
use jiff::Timestamp;
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_fleet::release::Failure;
use muster_fleet::replicaset::{ClusterPhase, ClusterStatus, ClusterView, View, what_runs};
use muster_runtime::supervision::Snapshot;
use serde::Serialize;

use super::history::History;
use super::state::ReplicaSetAggregator;
use super::status_builder;

/// Maximum number of clusters in a snapshot, worst first. The dashboard has no room for more;
/// `muster explain` covers all of them.
const MAX_CLUSTERS: usize = 500;
/// Maximum number of feedback values per cluster.
const MAX_VALUES: usize = 8;
/// Maximum number of failed writes.
const MAX_FAILURES: usize = 100;

/// An aggregator's snapshot.
#[derive(Debug, Serialize)]
struct AggregatorSnapshot<'a> {
    /// The desired status, which may not have been written yet.
    status: ManifestWorkReplicaSetStatus,
    /// The start of its message that says what runs where, before `; `.
    lead: Option<String>,
    /// Number of revisions. `None` until they have been listed.
    revisions: Option<usize>,
    in_flight: usize,
    /// The error of each work that cannot be written.
    failing: BTreeMap<String, &'a str>,
    complete: bool,
    /// Number of clusters in each phase.
    stands: BTreeMap<ClusterPhase, usize>,
    clusters: Vec<ClusterSnapshot>,
    history: &'a History,
    /// Why the template has failed, and where.
    failure: Option<&'a Failure>,
    /// When the freeze of each cluster ends.
    frozen: &'a BTreeMap<String, Timestamp>,
    /// What runs where. Its clusters are in `clusters`.
    view: Option<View>,
}

/// One cluster of the set.
#[derive(Debug, Serialize)]
struct ClusterSnapshot {
    #[serde(flatten)]
    view: ClusterView,
    values: BTreeMap<String, String>,
}

fn values(cluster: &ClusterStatus<'_>) -> BTreeMap<String, String> {
    let values = cluster.values().take(MAX_VALUES);
    values
        .map(|(object, name, value)| (format!("{object} {name}"), value.to_string()))
        .collect()
}

impl Handler<Snapshot> for ReplicaSetAggregator {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        let draft = self.controller.status();
        let clusters = self.controller.set().cluster_statuses();
        let mut stands = BTreeMap::new();
        for cluster in &clusters {
            *stands.entry(cluster.phase).or_default() += 1;
        }
        let failing = self.controller.failed_writes().iter().take(MAX_FAILURES);
        let mut view = self.controller.view();
        let mut worst = Vec::new();
        if let Some(view) = &mut view {
            view.leaving.truncate(MAX_CLUSTERS);
            worst = std::mem::take(&mut view.clusters);
        }
        let statuses: HashMap<_, _> = clusters.iter().map(|it| (it.cluster, it)).collect();
        let worst = worst
            .into_iter()
            .take(MAX_CLUSTERS)
            .map(|view| ClusterSnapshot {
                values: (statuses.get(&*view.name).map(|it| values(it))).unwrap_or_default(),
                view,
            });
        let status = status_builder::build_status(draft, &self.status.stored, Timestamp::now());
        Snapshot::of(&AggregatorSnapshot {
            view,
            lead: what_runs(&status).filter(|it| status.message.starts_with(it)),
            status,
            revisions: self.controller.revisions().map(<[_]>::len),
            in_flight: self.controller.in_flight().len(),
            failing: failing
                .map(|(key, text)| (format!("{}/{}", key.cluster, key.name), &**text))
                .collect(),
            complete: self.can_reconcile(),
            stands,
            history: &self.status.history,
            failure: self.controller.set().failure(),
            frozen: &self.lookups.freezing.on_set.0,
            clusters: worst.collect(),
        })
    }
}
