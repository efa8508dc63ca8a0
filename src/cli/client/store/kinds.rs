//! The kinds that move to and from a Kubernetes cluster.

use std::collections::{BTreeMap, HashSet};

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::{ApiResource, DynamicObject};
use muster_api::cluster::ManagedCluster;
use muster_api::cluster_set::{ManagedClusterSet, ManagedClusterSetBinding};
use muster_api::constants::{
    EXECUTOR_LABEL, PART_OF_LABEL, REPLICA_SET_REVISION_LABEL, SNAPSHOT_OF_LABEL, TEAM_LABEL,
};
use muster_api::placement::{Placement, PlacementDecision};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::set::SetOptions;
use muster_api::work::ManifestWork;

/// The name of works in a backup.
pub(super) const WORKS: &str = "manifestworks.work.open-cluster-management.io";
/// The name of sets in a backup.
pub(super) const SETS: &str = "manifestworkreplicasets.work.open-cluster-management.io";

/// Returns the kinds, each after those that can own it.
pub(super) fn kinds() -> [ApiResource; 9] {
    [
        ApiResource::erase::<ManagedClusterSet>(&()),
        ApiResource::erase::<ManagedCluster>(&()),
        ApiResource::erase::<ManagedClusterSetBinding>(&()),
        ApiResource::erase::<Placement>(&()),
        ApiResource::erase::<PlacementDecision>(&()),
        ApiResource::erase::<ManifestWorkReplicaSet>(&()),
        ApiResource::erase::<Secret>(&()),
        ApiResource::erase::<ControllerRevision>(&()),
        ApiResource::erase::<ManifestWork>(&()),
    ]
}

/// Tells the ControllerRevisions and Secrets of sets from others. It must see the sets first.
#[derive(Debug, Default)]
pub(super) struct Ours {
    referenced: HashSet<(Option<String>, String)>,
}

impl Ours {
    pub(super) fn has(&mut self, kind: &ApiResource, object: &DynamicObject) -> bool {
        let has = |label: &str| object.labels().contains_key(label);
        match &*kind.plural {
            "controllerrevisions" => has(REPLICA_SET_REVISION_LABEL) || has(PART_OF_LABEL),
            "manifestworks" => !has(muster_contract::query::carrier::LABEL),
            "secrets" => {
                has(SNAPSHOT_OF_LABEL)
                    || has(PART_OF_LABEL)
                    || self
                        .referenced
                        .contains(&(object.namespace(), object.name_any()))
            }
            "manifestworkreplicasets" => {
                let options: SetOptions =
                    serde::Deserialize::deserialize(&object.data["spec"]).unwrap_or_default();
                let options = options.with_annotations(object.metadata.annotations.as_ref());
                let references = options.unwrap_or_default().secret_refs.unwrap_or_default();
                self.referenced.extend(
                    references
                        .into_iter()
                        .map(|it| (object.namespace(), it.name)),
                );
                true
            }
            _ => true,
        }
    }
}

/// Returns those labels of a namespace that make it a team's.
pub(super) fn team_labels(labels: &serde_json::Value) -> BTreeMap<String, String> {
    let entry = |key: &&str| Some(((*key).to_owned(), labels[key].as_str()?.to_owned()));
    [EXECUTOR_LABEL, TEAM_LABEL]
        .iter()
        .filter_map(entry)
        .collect()
}

/// Returns the name of a kind in a backup.
pub(super) fn resource(kind: &ApiResource) -> String {
    format!("{}.{}", kind.plural, kind.group)
        .trim_end_matches('.')
        .to_owned()
}
