//! The kinds that move to and from a Kubernetes cluster.

use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::api::ApiResource;
use muster_api::cluster::ManagedCluster;
use muster_api::cluster_set::{ManagedClusterSet, ManagedClusterSetBinding};
use muster_api::placement::{Placement, PlacementDecision};
use muster_api::replicaset::ManifestWorkReplicaSet;
use muster_api::work::ManifestWork;

/// Returns the kinds, each after those that can own it.
pub(super) fn kinds() -> [ApiResource; 8] {
    [
        ApiResource::erase::<ManagedClusterSet>(&()),
        ApiResource::erase::<ManagedCluster>(&()),
        ApiResource::erase::<ManagedClusterSetBinding>(&()),
        ApiResource::erase::<Placement>(&()),
        ApiResource::erase::<PlacementDecision>(&()),
        ApiResource::erase::<ManifestWorkReplicaSet>(&()),
        ApiResource::erase::<ControllerRevision>(&()),
        ApiResource::erase::<ManifestWork>(&()),
    ]
}

/// Returns the name of a kind in a backup.
pub(super) fn resource(kind: &ApiResource) -> String {
    format!("{}.{}", kind.plural, kind.group)
}
