//! A hub on Kubernetes that may do no more than OCM's work manager.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::json;

use super::fixture::{Edge, Hub, SETS, change, create_placement, reports, set, until};
use crate::support::{Servers, Story};

pub(super) fn stories() -> Vec<Story> {
    once![a_hub_rolls_out_without_managed_clusters_and_without_installing_crds]
}

const CRDS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const CLUSTER_GROUP: &str = "cluster.open-cluster-management.io";

async fn a_hub_rolls_out_without_managed_clusters_and_without_installing_crds(
    servers: Arc<Servers>,
) -> Result<()> {
    let (server, edge) = (
        servers.audited_api_server().await?,
        Edge::start(&servers, "").await?,
    );
    let (cluster, rest) = (server.cluster(), server.cluster().rest());
    for line in [
        "create namespace edge",
        "create clusterrole manager --verb=get --resource=namespaces",
        "create clusterrolebinding manager --clusterrole=manager --user=manager",
    ] {
        cluster
            .kubectl(&line.split(' ').collect::<Vec<_>>())
            .await?
            .ok()?;
    }
    let allow = async |readable: &[&str]| {
        let rules = json!({"rules": [
            {"apiGroups": ["work.open-cluster-management.io"], "resources": ["*"], "verbs": ["*"]},
            {"apiGroups": ["", "apps"], "resources": ["events", "controllerrevisions"], "verbs": ["*"]},
            {"apiGroups": [CLUSTER_GROUP], "resources": readable, "verbs": ["get", "list", "watch"]},
        ]});
        rest.merge_patch(
            "/apis/rbac.authorization.k8s.io/v1/clusterroles/manager",
            &rules,
        )
        .await?
        .ok()
    };
    allow(&["placements", "placementdecisions", "managedclusters"]).await?;
    let settings = format!(
        "hub.api = 'kubeconfig'\nhub.kubeconfig = '{}'\nhub.install_crds = false\n{}",
        cluster.kubeconfig_as("manager", &edge.dir)?.display(),
        edge.transport
    );
    let hub = Hub::spawn(edge.dir.join("unserved"), &settings).await?;
    hub.is_not_ready("hub/manifestworkreplicasets").await?;

    // An administrator installs the CRDs, except that of ManagedClusters.
    let (clusters, others): (Vec<_>, Vec<_>) = muster_api::crds::hub()
        .into_iter()
        .partition(|crd| crd.spec.names.plural == "managedclusters");
    for crd in others {
        rest.post(CRDS, &json!(crd)).await?.created()?;
    }
    hub.is_ready().await?;
    create_placement(&rest).await?;
    let placement =
        format!("/apis/{CLUSTER_GROUP}/v1beta1/namespaces/default/placements/all/status");
    rest.merge_patch(
        &placement,
        &json!({"status": {"numberOfSelectedClusters": 1}}),
    )
    .await?
    .ok()?;
    let decisions = format!("/apis/{CLUSTER_GROUP}/v1beta1/namespaces/default/placementdecisions");
    let decision = json!({"apiVersion": format!("{CLUSTER_GROUP}/v1beta1"), "kind": "PlacementDecision",
        "metadata": {"name": "all-1", "labels": {format!("{CLUSTER_GROUP}/placement"): "all",
            format!("{CLUSTER_GROUP}/decision-group-index"): "0"}}});
    rest.post(&decisions, &decision).await?.created()?;
    let status = json!({"status": {"decisions": [{"clusterName": "edge", "reason": ""}]}});
    rest.merge_patch(&format!("{decisions}/all-1/status"), &status)
        .await?
        .ok()?;
    rest.post(SETS, &set("one")).await?.created()?;
    reports(&rest, "one").await?;
    hub.logs("ManagedClusters").await?;
    hub.process.kill().await?;

    rest.post(CRDS, &json!(clusters[0])).await?.created()?;
    until(
        &rest,
        &format!("/apis/{CLUSTER_GROUP}/v1/managedclusters"),
        |list| list["items"].is_array(),
    )
    .await?;
    allow(&["placements", "placementdecisions"]).await?;
    let hub = Hub::start(edge.dir.join("forbidden"), &settings).await?;
    change(&rest, "two").await?;
    hub.logs("cannot list resource").await?;

    let mut requests = server.asked()?;
    requests.retain(|it| it["impersonatedUser"]["username"] == "manager");
    ensure!(
        !requests.is_empty(),
        "the audit log has no request of the hub"
    );
    ensure!(
        requests
            .iter()
            .all(|it| it["objectRef"]["resource"] != "customresourcedefinitions")
    );
    server.stop().await
}
