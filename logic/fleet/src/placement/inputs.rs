//! What a selection is made from.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::cluster::{ManagedCluster, ManagedClusterClaim, Taint};

/// The fields of a ManagedCluster used for selection.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ClusterFacts {
    /// Labels of the ManagedCluster.
    pub labels: BTreeMap<String, String>,
    /// The cluster sets that it belongs to.
    pub sets: Vec<String>,
    /// `status.clusterClaims`.
    pub claims: Vec<ManagedClusterClaim>,
    /// `spec.taints`.
    pub taints: Vec<Taint>,
    /// `spec.hubAcceptsClient`.
    pub accepted: bool,
    /// The ManagedCluster is being deleted.
    pub deleting: bool,
    /// Its annotations, version, allocatable resources and capacity, as JSON. Empty if it has none.
    pub details: Box<str>,
}

impl ClusterFacts {
    /// Extracts the facts of a cluster that is in these sets.
    pub fn new(cluster: ManagedCluster, sets: Vec<String>) -> Self {
        let status = cluster.status.unwrap_or_default();
        let annotations = cluster.metadata.annotations;
        let has_details =
            annotations.is_some() || status.version.is_some() || !status.allocatable.is_empty();
        let details = || {
            serde_json::json!({"metadata": {"annotations": annotations.unwrap_or_default()}, "status": {
                "version": status.version.unwrap_or_default(),
                "allocatable": status.allocatable, "capacity": status.capacity}})
        };
        Self {
            details: has_details
                .then(details)
                .map(|it| it.to_string())
                .unwrap_or_default()
                .into(),
            labels: cluster.metadata.labels.unwrap_or_default(),
            sets,
            claims: status.cluster_claims,
            taints: cluster.spec.taints,
            accepted: cluster.spec.hub_accepts_client,
            deleting: cluster.metadata.deletion_timestamp.is_some(),
        }
    }

    pub(super) fn details(&self) -> serde_json::Value {
        serde_json::from_str(&self.details).unwrap_or_default()
    }
}

/// The decisions that exist.
#[derive(Debug, Clone, Default)]
pub struct Decided {
    /// The clusters of the placement itself.
    pub own: BTreeSet<String>,
    /// How many other placements have each cluster. Only needed if the placement balances.
    pub by_others: BTreeMap<String, u32>,
}

/// A cluster that qualifies.
pub(super) struct Candidate<'a> {
    pub(super) name: &'a String,
    pub(super) cluster: &'a ClusterFacts,
    pub(super) score: i64,
    pub(super) deprioritized: bool,
}
