//! Finds what others have in the namespaces that a team would get.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use muster_api::constants::{
    MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY as OWNER_LABEL, PART_OF_LABEL,
};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::{Manifest, ManifestWork};
use muster_contract::query::carrier::OTHER_WORKS;
use muster_fleet::application::target_namespace;
use muster_fleet::teams::EXECUTORS_NAMESPACE;
use muster_kubeclient::list_each;
use serde_json::Value;

/// Names the sets in a namespace of the hub.
pub(super) async fn on_hub(client: &Client, namespace: &str) -> kube::Result<BTreeSet<String>> {
    let sets = Api::<ManifestWorkReplicaSet>::namespaced(client.clone(), namespace);
    let all = sets.list_metadata(&ListParams::default()).await?;
    Ok(all
        .iter()
        .map(|it| format!("mwrs {namespace}/{}", it.name_any()))
        .collect())
}

/// Names the sets and works that have objects in a namespace of the clusters, except those of the team.
pub(super) async fn in_clusters(
    client: &Client,
    team: &str,
    home: &str,
) -> kube::Result<BTreeSet<String>> {
    let is_inside = |manifest: &Value| manifest["metadata"]["namespace"] == home;
    let has_inside = |all: &[Manifest]| {
        all.iter()
            .flat_map(Manifest::to_value)
            .any(|it| is_inside(&it))
    };
    let mut found = BTreeSet::new();
    let mut add = |kind: &str, namespace: Option<String>, name: &str| {
        let other = namespace.filter(|it| it != team && it != EXECUTORS_NAMESPACE);
        found.extend(other.map(|namespace| format!("{kind} {namespace}/{name}")));
    };
    let each = |set: ManifestWorkReplicaSet| {
        if target_namespace(&set) == Some(home)
            || has_inside(&set.spec.manifest_work_template.workload.manifests)
        {
            add("mwrs", set.namespace(), &set.name_any());
        }
    };
    list_each(&Api::all(client.clone()), &ListParams::default(), each).await?;
    let each = |part: ControllerRevision| {
        if part.data.0["manifests"]
            .as_array()
            .into_iter()
            .flatten()
            .any(is_inside)
        {
            let owner = part
                .labels()
                .get(PART_OF_LABEL)
                .and_then(|it| it.split_once('.'));
            add("mwrs", part.namespace(), owner.unwrap_or_default().1);
        }
    };
    list_each(
        &Api::all(client.clone()),
        &ListParams::default().labels(PART_OF_LABEL),
        each,
    )
    .await?;
    let each = |work: ManifestWork| {
        if has_inside(&work.spec.workload.manifests) {
            add("work", work.namespace(), &work.name_any());
        }
    };
    let without_set = ListParams::default().labels(&format!("!{OWNER_LABEL},{OTHER_WORKS}"));
    list_each(&Api::all(client.clone()), &without_set, each).await?;
    Ok(found)
}
