//! Registers clusters with the hub.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ListParams, ObjectMeta, Patch, PatchParams, PostParams};
use kube::{Api, Client};
use muster_api::cluster::{ManagedCluster, ManagedClusterSpec};
use muster_api::constants as names;
use serde_json::json;
use tracing::info;

/// Creates a cluster's namespace and an accepted ManagedCluster with `labels`. Keeps any other
/// labels. Idempotent.
///
/// # Errors
///
/// Returns an error if a request to the API server fails.
pub async fn register_cluster(
    client: &Client,
    name: &str,
    labels: &BTreeMap<String, String>,
) -> Result<(), kube::Error> {
    register_cluster_with(client, name, labels, ManagedClusterSpec::default()).await
}

/// Like [`register_cluster`], with this spec if the ManagedCluster is new.
///
/// # Errors
///
/// Returns an error if a request to the API server fails.
pub async fn register_cluster_with(
    client: &Client,
    name: &str,
    labels: &BTreeMap<String, String>,
    spec: ManagedClusterSpec,
) -> Result<(), kube::Error> {
    let namespaces: Api<Namespace> = Api::all(client.clone());
    let namespace = Namespace {
        metadata: ObjectMeta {
            name: Some(name.to_owned()),
            labels: Some([(names::CLUSTER_NAME_LABEL_KEY.to_owned(), name.to_owned())].into()),
            ..ObjectMeta::default()
        },
        ..Namespace::default()
    };
    match namespaces.create(&PostParams::default(), &namespace).await {
        Err(kube::Error::Api(status)) if status.is_already_exists() => {}
        result => drop(result?),
    }
    let clusters: Api<ManagedCluster> = Api::all(client.clone());
    let existing = clusters
        .list(&ListParams::default().fields(&format!("metadata.name={name}")))
        .await?;
    if let Some(cluster) = existing.items.first() {
        let current = cluster.metadata.labels.clone().unwrap_or_default();
        let lacks_label = labels
            .iter()
            .any(|(key, value)| current.get(key) != Some(value));
        if lacks_label || !cluster.spec.hub_accepts_client {
            let patch = json!({"metadata": {"labels": labels}, "spec": {"hubAcceptsClient": true}});
            clusters
                .patch(name, &PatchParams::default(), &Patch::Merge(patch))
                .await?;
        }
        return Ok(());
    }
    let mut cluster = ManagedCluster {
        spec,
        ..ManagedCluster::default()
    };
    cluster.metadata.name = Some(name.to_owned());
    cluster.metadata.labels = Some(labels.clone());
    cluster.spec.hub_accepts_client = true;
    clusters.create(&PostParams::default(), &cluster).await?;
    info!(cluster = name, "registered cluster");
    Ok(())
}
