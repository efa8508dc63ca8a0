//! ManagedClusterSets and their bindings on the embedded hub.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::fixture::{Hub, LIMIT};
use crate::stories::rollouts::rollout::placement;
use crate::support::{Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    once![
        sets_select_clusters_and_the_built_in_ones_are_repaired,
        a_cluster_cannot_promote_itself
    ]
}

const API: &str = "/apis/cluster.open-cluster-management.io";

async fn sets_select_clusters_and_the_built_in_ones_are_repaired(
    servers: Arc<Servers>,
) -> Result<()> {
    let hub = Hub::start(
        &servers,
        "clusters = [{ name = \"core\", simulated = true, labels.tier = \"core\" }]",
    )
    .await?;
    let has = async |path: &str, pointer: &str, wanted: Value| {
        eventually(
            LIMIT,
            &format!("{path}{pointer} to be {wanted}"),
            || async {
                let object = hub.rest.get(&format!("{API}/{path}")).await?.ok()?;
                ensure!(object.pointer(pointer) == Some(&wanted), "{object}");
                Ok(())
            },
        )
        .await
    };
    let _agent = hub.member("edge-1").await?;
    let label = "/metadata/labels/cluster.open-cluster-management.io~1clusterset";
    has("v1/managedclusters/edge-1", label, json!("default")).await?;

    let (sets, message) = ("v1beta2/managedclustersets", "/status/conditions/0/message");
    let (default, global) = (format!("{sets}/default"), format!("{sets}/global"));
    has(&default, message, json!("2 ManagedClusters selected")).await?;
    hub.rest.delete(&format!("{API}/{default}")).await?.ok()?;
    let selector = json!({"selectorType": "LabelSelector", "labelSelector": {"matchLabels": {"tier": "core"}}});
    let edit =
        json!({"metadata": {"labels": {"kept": "yes"}}, "spec": {"clusterSelector": selector}});
    hub.rest
        .merge_patch(&format!("{API}/{global}"), &edit)
        .await?
        .ok()?;
    has(&default, message, json!("2 ManagedClusters selected")).await?;
    has(&global, "/spec/clusterSelector/labelSelector", json!({})).await?;
    has(&global, "/metadata/labels/kept", json!("yes")).await?;

    let create = async |path: &str, kind: &str, spec: Value| {
        let object = json!({"apiVersion": "cluster.open-cluster-management.io/v1beta2", "kind": kind,
            "metadata": {"name": "central"}, "spec": spec});
        hub.rest
            .post(&format!("{API}/{path}"), &object)
            .await?
            .created()
    };
    let bindings = "v1beta2/namespaces/default/managedclustersetbindings";
    let (binding, reason) = (format!("{bindings}/central"), "/status/conditions/0/reason");
    create(
        bindings,
        "ManagedClusterSetBinding",
        json!({"clusterSet": "central"}),
    )
    .await?;
    has(&binding, reason, json!("ClusterSetNotFound")).await?;
    let placements = "v1beta1/namespaces/default/placements";
    let mut central = placement();
    central["metadata"]["name"] = json!("central");
    central["spec"] = json!({"clusterSets": ["central"]});
    hub.rest
        .post(&format!("{API}/{placements}"), &central)
        .await?
        .created()?;
    create(
        sets,
        "ManagedClusterSet",
        json!({"clusterSelector": selector}),
    )
    .await?;
    has(&binding, reason, json!("ClusterSetBound")).await?;
    has(
        &format!("{placements}/central"),
        "/status/numberOfSelectedClusters",
        json!(1),
    )
    .await
}

async fn a_cluster_cannot_promote_itself(servers: Arc<Servers>) -> Result<()> {
    let hub = Hub::start(&servers, "registration.reserved_labels = ['team']").await?;
    let _agent = hub.member("edge-1").await?;
    let (own, path) = (
        hub.as_agent("edge-1").await?,
        format!("{API}/v1/managedclusters/edge-1"),
    );
    let taint = json!({"key": "drain", "effect": "NoSelect", "timeAdded": "2026-01-01T00:00:00Z"});
    let held = json!({"spec": {"taints": [taint]},
        "metadata": {"labels": {"tier": "edge"}, "annotations": {"muster.dev/paused": "true"}}});
    hub.rest.merge_patch(&path, &held).await?.ok()?;
    for (pointer, key, value, refusal) in [
        ("/spec", "taints", json!([]), Some("spec.taints")),
        (
            "/metadata/annotations",
            "muster.dev/paused",
            json!("false"),
            Some("the annotation"),
        ),
        (
            "/metadata/labels",
            "tier",
            json!("core"),
            Some("the label tier"),
        ),
        (
            "/metadata/labels",
            "team",
            json!("b"),
            Some("the label team"),
        ),
        (
            "/metadata/labels",
            "model",
            json!("pi"),
            Some("the label model"),
        ),
        ("/metadata/annotations", "model", json!("pi"), None),
    ] {
        let answer = eventually(LIMIT, "an update without a conflict", || async {
            let mut cluster = own.get(&path).await?.ok()?;
            cluster.pointer_mut(pointer).context(pointer)?[key] = value.clone();
            let answer = own.put(&path, &cluster).await?;
            ensure!(answer.code != 409);
            Ok(answer)
        });
        let answer = answer.await?;
        let says = |field| {
            answer.body["message"]
                .to_string()
                .contains(&format!("cannot change {field}"))
        };
        ensure!(
            refusal.map_or(answer.code == 200, says),
            "{key}: {answer:?}"
        );
    }
    let token = hub.token("--auto-accept").await?;
    let joining = hub.join(&format!("{token} --label team=b"), "edge-2", "edge-2")?;
    joining.says("cannot change the label team").await.map(drop)
}
