//! What a rehearsal starts from, and what it finds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use muster_api::ClusterName;
use serde::Serialize;

use crate::blueprint::Blueprint;
use crate::controller::SetView;
use crate::replicaset::{PlacementFacts, Revision, WorkFacts, WorkKey};
use crate::rollout::Maintenance;

/// From when a set is healthy in each of its clusters.
pub type Timeline = BTreeMap<ClusterName, Timestamp>;

/// A set as it would be written, and the fleet as it is.
#[derive(Debug, Clone)]
pub struct Scene {
    /// The set, with the annotations and the status that it has on the hub.
    pub set: SetView,
    /// Its blueprint, with the content of its parts.
    pub blueprint: Arc<Blueprint>,
    /// The selection of each of its placements.
    pub placements: Vec<(String, Option<Arc<PlacementFacts>>)>,
    /// Its works, without those of further parts.
    pub works: Vec<(WorkKey, WorkFacts)>,
    /// Its revisions, if they were read.
    pub revisions: Option<Vec<Revision>>,
    /// The clusters whose agents are offline, and since when. They stay so.
    pub offline: BTreeMap<ClusterName, Timestamp>,
    /// The clusters that are paused for all sets.
    pub paused: Vec<ClusterName>,
    /// The maintenance windows of the clusters that have some.
    pub windows: BTreeMap<ClusterName, Maintenance>,
    /// The sets that it depends on. One that does not exist has no timeline.
    pub needs: Vec<(String, Option<Timeline>)>,
    /// How long new pods must stay up, unless the set says that.
    pub min_success_time: Duration,
    /// Whether the change gives a workload new pods.
    pub replaces_pods: bool,
    /// When the set is written.
    pub now: Timestamp,
}

/// How a change rolls out if every cluster succeeds at once, and every approval comes at once.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Rehearsal {
    /// The number of the release, if the change starts one.
    pub release: Option<u32>,
    /// The stages in which clusters get it, in order.
    pub stages: Vec<RehearsedStage>,
    /// The clusters that the rollout goes on without.
    pub deferred: Vec<Deferral>,
    /// When the release is complete at the earliest.
    pub earliest_end: Option<Timestamp>,
    /// Why it would not get complete by itself.
    pub stops: Option<String>,
    /// For the sets that depend on it.
    #[serde(skip)]
    pub healthy: Timeline,
}

/// One stage of a rehearsal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RehearsedStage {
    /// Its name.
    pub name: String,
    /// What the rollout waits for before it.
    pub gates: Vec<String>,
    /// Its clusters, in the order in which they get the release.
    pub steps: Vec<Step>,
    /// The release that its clusters return to if this one fails.
    pub returns_to: Option<u32>,
}

/// Clusters that get a release together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Step {
    /// When they get it at the earliest.
    pub start: Timestamp,
    /// Their names.
    pub clusters: Vec<String>,
}

/// Clusters that get a release after their turn.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Deferral {
    /// Why they miss it.
    pub reason: &'static str,
    /// When they get the release, if time alone decides that.
    pub until: Option<Timestamp>,
    /// Their names.
    pub clusters: Vec<String>,
}
