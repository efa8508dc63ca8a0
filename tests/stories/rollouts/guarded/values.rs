//! One template with other values in each cluster.

use anyhow::{Result, ensure};
use serde_json::json;

use super::fixture::{LIMIT, fleet};
use crate::stories::rollouts::rollout::{deployment, set};
use crate::support::{Story, World, eventually};

pub(super) fn stories() -> Vec<Story> {
    on_each_backend![each_cluster_gets_its_values_and_undo_restores_them]
}

async fn each_cluster_gets_its_values_and_undo_restores_them(world: World) -> Result<()> {
    let fleet = fleet(&world, "").await?;
    let mut manifest = deployment(1);
    manifest["metadata"]["annotations"] =
        json!({"at": "${cluster.name} ${cluster.labels['region']} $${x}"});
    let mut set = set(&json!([manifest]));
    let (target, region) = (
        json!({"kind": "Deployment", "name": "web"}),
        |it| json!({"matchLabels": {"region": it}}),
    );
    set["spec"]["substitute"] = true.into();
    set["spec"]["onFailure"] = "Wait".into();
    set["spec"]["overrides"] = json!([
        {"clusterSelector": region("eu"), "target": target,
            "jsonPatch": [{"op": "replace", "path": "/spec/replicas", "value": 3}]},
        {"clusterSelector": region("us"), "target": target, "strategicMerge": {"spec": {"template": {
            "spec": {"containers": [{"name": "web", "args": ["us"]}]}}}}}]);
    fleet.create(&set).await?;
    let (at, replicas) = (
        "/spec/workload/manifests/0/metadata/annotations/at",
        "/spec/workload/manifests/0/spec/replicas",
    );
    let container = "/spec/workload/manifests/0/spec/template/spec/containers/0";
    fleet
        .reaches("Ready", "NotAllClustersAvailable", "2/3")
        .await?;
    eventually(LIMIT, "the unknown value to be named", || async {
        fleet
            .prints(
                3,
                "rollout status web --watch=false",
                "Deployment default/web: metadata.annotations.at: ${cluster.labels['region']}",
            )
            .await
    })
    .await?;
    fleet
        .each_has(at, json!(["a eu ${x}", "b us ${x}", null]))
        .await?;

    fleet
        .kubectl(&["label", "managedcluster", "simulated", "region=ap"])
        .await?;
    fleet.is_ready().await?;
    fleet.each_has(replicas, json!([3, 1, 1])).await?;
    let merged = fleet.each(container).await?;
    ensure!(
        merged[1] == json!({"name": "web", "image": "example/web:1", "args": ["us"]}),
        "{merged}"
    );
    fleet
        .kubectl(&[
            "label",
            "managedcluster",
            "simulated",
            "region=eu",
            "--overwrite",
        ])
        .await?;
    eventually(LIMIT, "the new label to take effect", || {
        fleet.each_has(replicas, json!([3, 1, 3]))
    })
    .await?;
    let history = fleet.exits(0, "rollout history web").await?;
    ensure!(
        history.lines().count() == 2 && history.contains('*'),
        "{history}"
    );

    fleet
        .patch("web", &json!([{"op": "remove", "path": "/spec/overrides"}]))
        .await?;
    fleet.is_ready().await?;
    fleet.each_has(replicas, json!([1, 1, 1])).await?;
    fleet.exits(0, "rollout undo web").await?;
    eventually(LIMIT, "the overrides to be back", || {
        fleet.each_has(replicas, json!([3, 1, 3]))
    })
    .await
}
