//! The snapshot that an aggregator publishes.

use std::collections::BTreeMap;

use actix::{Handler, MessageResult};
use jiff::Timestamp;
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_core::replicaset::{ClusterStanding, Stand};
use muster_runtime::supervision::Snapshot;
use serde::Serialize;

use super::state::ReplicaSetAggregator;
use super::status_builder;

/// Most clusters that an aggregator publishes, the worst first. A page has room for no more, and
/// `muster explain` tells of all.
const SHOWN_CLUSTERS: usize = 500;
/// Most values of each of them.
const SHOWN_VALUES: usize = 8;
/// Most refused writes that it publishes.
const SHOWN_FAILURES: usize = 100;

/// What an aggregator publishes.
#[derive(Debug, Serialize)]
struct State<'a> {
    /// As it is to be written, which may be ahead of what the API has by a moment.
    status: ManifestWorkReplicaSetStatus,
    /// How many there are; absent until they have been listed.
    revisions: Option<usize>,
    in_flight: usize,
    /// Works whose writes are refused, and why.
    failing: BTreeMap<String, &'a str>,
    complete: bool,
    /// Numbers of clusters by how they stand.
    stands: BTreeMap<Stand, usize>,
    clusters: Vec<ClusterState<'a>>,
}

/// One cluster of the set.
#[derive(Debug, Serialize)]
struct ClusterState<'a> {
    name: &'a str,
    stand: Stand,
    since: Option<Timestamp>,
    values: BTreeMap<String, String>,
}

impl<'a> From<&ClusterStanding<'a>> for ClusterState<'a> {
    fn from(standing: &ClusterStanding<'a>) -> Self {
        let values = standing.values().take(SHOWN_VALUES);
        Self {
            name: standing.cluster,
            stand: standing.stand,
            since: standing.since,
            values: values
                .map(|(object, name, value)| (format!("{object} {name}"), value.to_string()))
                .collect(),
        }
    }
}

impl Handler<Snapshot> for ReplicaSetAggregator {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        let draft = self.draft();
        let standings = self.set.standings();
        let mut stands = BTreeMap::new();
        for standing in &standings {
            *stands.entry(standing.stand).or_default() += 1;
        }
        let failing = self.failing.iter().take(SHOWN_FAILURES);
        Snapshot::of(&State {
            status: status_builder::status(draft, &self.status, Timestamp::now()),
            revisions: self.revisions.number(),
            in_flight: self.in_flight.len(),
            failing: failing
                .map(|(key, (_, text))| (format!("{}/{}", key.cluster, key.name), &**text))
                .collect(),
            complete: self.complete(),
            stands,
            clusters: standings
                .iter()
                .take(SHOWN_CLUSTERS)
                .map(ClusterState::from)
                .collect(),
        })
    }
}
