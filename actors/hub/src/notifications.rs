//! What the hub tells the outside about a rollout.

use jiff::Timestamp;
use muster_api::replicaset::ManifestWorkReplicaSetSummary;
use muster_fleet::replicaset::Milestone;
use serde::Serialize;

/// A milestone of one set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Notification {
    /// What has happened.
    pub milestone: Milestone,
    /// When.
    pub time: Timestamp,
    /// The namespace of the set.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// The identifier of its template.
    pub template: String,
    /// Its `status.message`.
    pub message: String,
    /// Its `status.summary`.
    pub summary: ManifestWorkReplicaSetSummary,
}
