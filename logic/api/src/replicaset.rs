//! `work.open-cluster-management.io/v1alpha1`: the status and the parts of a
//! [ManifestWorkReplicaSet](crate::set::ManifestWorkReplicaSet).

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::blockers::Blocker;
use crate::rollout::RolloutStrategy;
use crate::set_options::GateType;
use crate::{null_as_default, schema};

string_enum! {
    /// Whether deletion waits for the works.
    pub enum CascadeDeletionPolicy {
        /// The set is deleted immediately, and its works afterwards.
        Background = "Background",
        /// The set is deleted after its works.
        Foreground = "Foreground",
    }
    default Background
}

/// A placement in the same namespace, and how changes roll out over its clusters.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LocalPlacementReference {
    /// Name of the placement.
    #[schemars(length(min = 1))]
    pub name: String,

    /// How changes roll out over the clusters.
    #[serde(default)]
    #[schemars(extend("x-default" = {"type": "All", "all": {"progressDeadline": "None"}}))]
    pub rollout_strategy: RolloutStrategy,
}

/// The aggregated status of the set's works.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ManifestWorkReplicaSetStatus {
    /// Conditions: PlacementVerified, PlacementRolledOut, ManifestworkApplied, Progressing, Ready,
    /// Settled while the phase is Failed, and Stalled, RemovalPending and ClustersDeferred while
    /// they are true.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,

    /// Counts over all works of the set.
    #[serde(default)]
    pub summary: ManifestWorkReplicaSetSummary,

    /// Counts by placement.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        rename = "placementSummary"
    )]
    pub placements_summary: Vec<PlacementSummary>,

    /// Phase of the rollout: Progressing, Ready or Failed. Absent while no cluster is selected. An
    /// addition of muster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub phase: Option<ReplicaSetPhase>,

    /// A human-readable summary of the rollout. Not in upstream.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,

    /// Feedback values of the works, summed up over the clusters. Not in upstream.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub feedback: Vec<ResourceFeedback>,

    /// The generation that this status describes. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Where the rollout is. Absent if all clusters have started in one wave. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutStatus>,

    /// What holds the set up and does not show in its works, with one entry for each reason. Not in
    /// upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub blockers: Option<Vec<Blocker>>,

    /// The releases in the set's works, newest first. That includes the clusters that are not selected
    /// and still have a work. Not in upstream.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub releases: Vec<ReleaseCount>,

    /// The clusters that are not selected and still have a work, if there are any. The summary leaves
    /// them out. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unselected: Option<u32>,

    /// What the rollout waits for: Approval, Pause, Freeze, Soak, Window, Condition, Dependency or
    /// Agents. Later releases may add others. Not in upstream.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub waits_for: Option<WaitsFor>,
}

/// A release, and the number of clusters that have it.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReleaseCount {
    /// Its number in the history.
    pub release: u32,
    /// The clusters whose work has it.
    pub clusters: u32,
    /// Those that were healthy with it at their last report.
    pub healthy: u32,
}

string_enum! {
    /// What keeps a rollout from going on.
    pub enum WaitsFor {
        /// A user has to approve a gate or a removal.
        Approval = "Approval",
        /// A user has to end a pause.
        Pause = "Pause",
        /// A freeze, which ends by itself.
        Freeze = "Freeze",
        /// Clusters have to stay healthy for a while.
        Soak = "Soak",
        /// The window of a gate or of the clusters is closed.
        Window = "Window",
        /// The expression of a gate is false.
        Condition = "Condition",
        /// Another set has yet to succeed.
        Dependency = "Dependency",
        /// Agents are offline.
        Agents = "Agents",
    }
}

/// The position of a rollout. Absent fields are written as null, for the sake of merge patches.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RolloutStatus {
    /// Identifies the template in approvals.
    pub template: String,

    /// The waves in order. Of a long list, this is the part around the current one.
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub waves: Vec<Wave>,

    /// The cluster that starts next.
    pub next_cluster: Option<String>,

    /// When it can start at the earliest, if that depends on time.
    #[schemars(schema_with = "schema::date_time")]
    pub next_time: Option<Time>,

    /// The gate that it waits at.
    pub gate: Option<GateStatus>,

    /// The gate that it has waited at, while a cluster before that gate progresses again.
    pub interrupted_gate: Option<GateStatus>,
}

/// Clusters that roll out together.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Wave {
    /// Name of the placement.
    pub placement: String,
    /// The name or index of its decision group, or `rest`.
    pub group: String,
    /// Its clusters.
    pub clusters: u32,
    /// Those that have not started.
    pub waiting: u32,
    /// Those that have succeeded.
    pub succeeded: u32,
    /// Those that have failed or timed out.
    pub failed: u32,
}

/// A gate that is closed.
#[derive(JsonSchema, Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GateStatus {
    /// What opens it.
    #[serde(rename = "type")]
    pub type_: GateType,
    /// The group by which it is approved.
    pub group: String,
    /// The position of the wave behind it in its placement, from 0.
    #[serde(default)]
    pub wave: u32,
    /// When the rollout reached it.
    #[schemars(schema_with = "schema::date_time")]
    pub since: Time,
}

string_enum! {
    /// Phase of a rollout.
    pub enum ReplicaSetPhase {
        /// Works are being created, updated or are not yet available.
        Progressing = "Progressing",
        /// Rolled out, and every work available.
        Ready = "Ready",
        /// A work failed to apply or is degraded, or the rollout ended before every cluster
        /// succeeded.
        Failed = "Failed",
    }
}

/// Counts of works by state.
#[derive(JsonSchema, Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ManifestWorkReplicaSetSummary {
    /// Works of the set.
    pub total: i64,
    /// Works whose Progressing condition is True, or that have none and are not yet available.
    pub progressing: i64,
    /// Works whose Available condition is True.
    pub available: i64,
    /// Works that could not be applied, or whose Degraded condition is True.
    pub degraded: i64,
    /// Works whose Applied condition is True.
    pub applied: i64,
    /// The number of works once the rollout has finished.
    pub desired_total: i64,
    /// Works that carry the current template.
    pub updated: i64,
}

/// Counts of the works of one placement.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PlacementSummary {
    /// Name of the placement.
    pub name: String,

    /// Human-readable progress by decision group.
    pub available_decision_groups: String,

    /// The counts.
    pub summary: ManifestWorkReplicaSetSummary,
}

/// Feedback values of one object of the template, over all clusters.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ResourceFeedback {
    /// API group; empty for the core group.
    #[serde(default)]
    pub group: String,

    /// API version, where all clusters report the same.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub version: String,

    /// Plural resource name.
    pub resource: String,

    /// Name of the object.
    pub name: String,

    /// Namespace of the object; empty for cluster-scoped objects.
    #[serde(default)]
    pub namespace: String,

    /// The values, by name.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub values: Vec<AggregatedValue>,
}

/// A feedback value over all clusters that report it.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AggregatedValue {
    /// Name from the feedback rule.
    pub name: String,

    /// Number of clusters that report the value.
    #[serde(default)]
    pub clusters: i64,

    /// Sum, for integers. Saturates at the limits of a 64-bit integer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sum: Option<i64>,

    /// Smallest value, for integers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<i64>,

    /// Largest value, for integers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<i64>,

    /// Number of clusters by value, for strings and booleans, most frequent first.
    #[serde(
        default,
        deserialize_with = "null_as_default",
        skip_serializing_if = "Vec::is_empty"
    )]
    #[schemars(length(max = 16), extend("x-kubernetes-list-type" = "atomic"))]
    pub counts: Vec<ValueCount>,

    /// Number of clusters whose value does not fit into `counts`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub others: Option<i64>,
}

impl AggregatedValue {
    /// Maximum length of [`AggregatedValue::counts`]. It keeps the status readable and bounded.
    pub const MAX_COUNTS: usize = 16;
}

/// How many clusters report a value.
#[derive(JsonSchema, Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ValueCount {
    /// The value as text.
    pub value: String,

    /// Number of clusters.
    pub count: i64,
}
