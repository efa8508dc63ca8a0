//! The values of a cluster.

use std::collections::BTreeMap;

use muster_api::cluster::ManagedCluster;

/// What a set can use of a ManagedCluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct ClusterValues {
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its claims by name.
    pub claims: BTreeMap<String, String>,
    /// Whether the hub does not accept it, although nobody has deleted it.
    pub is_suspended: bool,
}

impl ClusterValues {
    /// Extracts the values.
    pub fn of(cluster: &ManagedCluster) -> Self {
        let claims = cluster
            .status
            .iter()
            .flat_map(|status| &status.cluster_claims);
        Self {
            labels: cluster.metadata.labels.clone().unwrap_or_default(),
            claims: claims
                .map(|it| (it.name.clone(), it.value.clone()))
                .collect(),
            is_suspended: !cluster.spec.hub_accepts_client
                && cluster.metadata.deletion_timestamp.is_none(),
        }
    }
}
