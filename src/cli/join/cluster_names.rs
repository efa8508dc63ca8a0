//! The name under which a cluster has joined each hub, as a ConfigMap in that cluster.
//!
//! Two agents of one hub would share their records, so each would delete the objects of the other.

use std::time::Duration;

use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use muster_contract::applied_work::hub_hash;
use muster_ctl::error::CommandError;
use muster_ctl::print;
use serde_json::json;
use tokio::time::timeout;

/// The namespace and the name of the ConfigMap.
pub(in crate::cli) const CLUSTER_NAMES: [&str; 2] = ["kube-system", "muster-cluster-names"];
/// A cluster may join while its API server is down.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The entry of one hub.
pub(super) struct ClusterName {
    maps: Api<ConfigMap>,
    key: String,
}

impl ClusterName {
    /// `hub` is any text that identifies the hub.
    pub(super) fn new(client: Client, hub: &str) -> Self {
        Self {
            maps: Api::namespaced(client, CLUSTER_NAMES[0]),
            key: hub_hash(hub).chars().take(16).collect(),
        }
    }

    /// Fails if the cluster is known to have joined under another name.
    pub(super) async fn check(&self, name: &str) -> Result<(), CommandError> {
        let found = timeout(TIMEOUT, self.maps.get(CLUSTER_NAMES[1])).await;
        let found = found.ok().and_then(Result::ok);
        match found.and_then(|it| it.data?.remove(&self.key)) {
            Some(other) if other != name => Err(CommandError::Refused(format!(
                "this cluster has joined the hub as {other}; check --name and --context, or detach \
                 {other} and pass --rename"
            ))),
            _ => Ok(()),
        }
    }

    /// Records the name. The cluster has joined even if that fails.
    pub(super) async fn store(&self, name: &str) {
        let map = json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": CLUSTER_NAMES[1]}, "data": {&self.key: name}});
        let params = PatchParams::apply(&format!("muster-join-{}", self.key)).force();
        let patch = Patch::Apply(map);
        let stored = self.maps.patch(CLUSTER_NAMES[1], &params, &patch);
        if !matches!(timeout(TIMEOUT, stored).await, Ok(Ok(_))) {
            let [namespace, map] = CLUSTER_NAMES;
            print::note(format_args!(
                "failed to write ConfigMap {namespace}/{map}, so nothing keeps this cluster from \
                 joining under a second name"
            ));
        }
    }
}
