//! A controller that was written for `kube::Client`: it copies the ConfigMaps of the namespace
//! `outbox` to a cluster. One line in `main` moves its works out of Kubernetes.
//!
//! ```sh
//! cargo run -p muster-workclient --example one_line -- edge-1 \
//!     '{"driver": "mqtt", "source": "copier", "broker": "localhost:1883"}'
//! ```

use futures::TryStreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Patch, PatchParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use muster_api::work::ManifestWork;
use muster_workclient::{SourceSettings, WorkClient};
use serde_json::json;

type Error = Box<dyn std::error::Error>;

#[tokio::main]
async fn main() -> Result<(), Error> {
    let mut arguments = std::env::args().skip(1);
    let usage = "usage: one_line CLUSTER SETTINGS";
    let (cluster, settings) = arguments.next().zip(arguments.next()).ok_or(usage)?;
    let driver = serde_json::from_str::<SourceSettings>(&settings)?.driver()?;

    let client = Client::try_default().await?;
    // Without this line, the works are in the same cluster as the ConfigMaps.
    let client = WorkClient::builder(driver)
        .other_kinds(client)
        .build()
        .await?
        .client();
    run(client, &cluster).await
}

/// The controller, which does not know where its works are.
async fn run(client: Client, cluster: &str) -> Result<(), Error> {
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "outbox");
    let works: Api<ManifestWork> = Api::namespaced(client, cluster);
    let mut maps = std::pin::pin!(watcher(maps, watcher::Config::default()).applied_objects());
    while let Some(map) = maps.try_next().await? {
        let name = map.name_any();
        let work = json!({
            "apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
            "metadata": {"name": name},
            "spec": {"workload": {"manifests": [{
                "apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"namespace": "default", "name": name},
                "data": map.data,
            }]}},
        });
        works
            .patch(&name, &PatchParams::apply("copier"), &Patch::Apply(work))
            .await?;
    }
    Ok(())
}

#[cfg(test)]
#[path = "../tests/support/fleet.rs"]
mod fleet;

#[tokio::test]
async fn works_reach_their_cluster_although_kubernetes_has_no_such_kind() -> Result<(), Error> {
    let kubernetes = muster_apiserver::ApiServer::builder().require_namespaces(false);
    let kubernetes = kubernetes.build().await?.client();
    let map = serde_json::from_value(json!({"metadata": {"name": "motd"}, "data": {"a": "b"}}))?;
    let maps: Api<ConfigMap> = Api::namespaced(kubernetes.clone(), "outbox");
    maps.create(&kube::api::PostParams::default(), &map).await?;
    let (driver, agent) = fleet::start("edge-1").await?;
    let client = WorkClient::builder(driver)
        .other_kinds(kubernetes)
        .build()
        .await?
        .client();
    tokio::select! {
        ended = run(client, "edge-1") => ended.and(Err("the controller has ended".into())),
        applied = fleet::apply(&agent, "motd") => applied,
    }
}
