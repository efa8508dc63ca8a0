//! The kinds that move to and from a Kubernetes cluster.

use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::ResourceExt;
use kube::api::{ApiResource, DynamicObject};
use muster_api::cluster::ManagedCluster;
use muster_api::cluster_set::{ManagedClusterSet, ManagedClusterSetBinding};
use muster_api::constants::{PART_OF_LABEL, REPLICA_SET_REVISION_LABEL};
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

/// Returns whether an object is a ControllerRevision that is neither a set's revision nor its part.
pub(super) fn is_foreign(kind: &ApiResource, object: &DynamicObject) -> bool {
    let is_ours = |label: &&str| object.labels().contains_key(*label);
    kind.plural == "controllerrevisions"
        && ![REPLICA_SET_REVISION_LABEL, PART_OF_LABEL]
            .iter()
            .any(is_ours)
}

/// Returns the name of a kind in a backup.
pub(super) fn resource(kind: &ApiResource) -> String {
    format!("{}.{}", kind.plural, kind.group)
}
