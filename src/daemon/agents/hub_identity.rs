//! The identity of a hub for the agents in its own process, which know it by no address.
//!
//! It names their records, so it must never change. The hub's store holds it, and backups with that.

use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ListParams, Patch, PatchParams};
use kube::{Api, Client, ResourceExt};
use muster_api::constants::MANIFEST_WORK_FINALIZER;
use muster_api::work::ManifestWork;
use muster_workclient::LOOPBACK_HUB_ID;
use serde_json::json;
use tokio::time::{Instant, sleep};
use tracing::warn;

use muster_settings::Cluster;

/// Annotation on the hub's namespace `kube-system`: the hub's identity for agents in its process.
const HUB_ID_ANNOTATION: &str = "muster.dev/hub-id";
const NAMESPACE: &str = "kube-system";
/// How long a start waits for a store that is elsewhere.
const TIMEOUT: Duration = Duration::from_secs(20);
const INTERVAL: Duration = Duration::from_millis(500);

/// Returns the identity, and stores it at the first start.
pub(super) async fn hub_identity(hub: &Client, clusters: &[Cluster]) -> kube::Result<String> {
    let end = Instant::now() + TIMEOUT;
    loop {
        match read_or_store(hub, clusters).await {
            Err(kube::Error::Api(status)) if status.code == 403 => {
                warn!(
                    error = status.message,
                    "failed to give the hub an identity, so no second hub may manage its clusters"
                );
                return Ok(LOOPBACK_HUB_ID.to_owned());
            }
            Err(_) if Instant::now() < end => sleep(INTERVAL).await,
            result => return result,
        }
    }
}

async fn read_or_store(hub: &Client, clusters: &[Cluster]) -> kube::Result<String> {
    let namespaces = Api::<Namespace>::all(hub.clone());
    let namespace = namespaces.get(NAMESPACE).await?;
    if let Some(known) = namespace.annotations().get(HUB_ID_ANNOTATION) {
        return Ok(known.clone());
    }
    // The records of a hub that has delivered works with version 0.5 have that version's one identity.
    let identity = if has_delivered(hub, clusters).await? {
        LOOPBACK_HUB_ID.to_owned()
    } else {
        namespace.uid().unwrap_or_default()
    };
    let patch = json!({"metadata": {"annotations": {HUB_ID_ANNOTATION: identity}}});
    let (params, patch) = (PatchParams::default(), Patch::Merge(patch));
    namespaces.patch(NAMESPACE, &params, &patch).await?;
    Ok(identity)
}

async fn has_delivered(hub: &Client, clusters: &[Cluster]) -> kube::Result<bool> {
    for cluster in clusters {
        let api = Api::<ManifestWork>::namespaced(hub.clone(), &cluster.name);
        let works = match api.list_metadata(&ListParams::default()).await {
            // The CRD is yet to be installed.
            Err(kube::Error::Api(status)) if status.code == 404 => return Ok(false),
            listed => listed?,
        };
        let mut finalizers = works.iter().flat_map(ResourceExt::finalizers);
        if finalizers.any(|it| it == MANIFEST_WORK_FINALIZER) {
            return Ok(true);
        }
    }
    Ok(false)
}
