//! Changes that are routine in a cluster, and have a way through a release.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::verdicts::{Site, WAIT};
use crate::support::kubelet::NODE;
use crate::support::manifests::{
    annotated, claim, collection, definition, deployment, hook, object,
};
use crate::support::{Servers, Story};

pub(super) fn stories() -> Vec<Story> {
    once![
        replicas_are_left_to_the_autoscaler_of_the_set,
        a_stateful_set_is_recreated_around_its_pods_and_claims,
        a_hook_that_is_a_custom_resource_is_new_in_each_release,
        a_custom_hook_is_deleted_only_once_it_has_succeeded,
        a_dropped_service_account_leaves_its_workload,
        a_node_that_was_down_is_named_and_fails_no_daemon_set,
        characters_that_yaml_treats_specially_arrive,
    ]
}

async fn replicas_are_left_to_the_autoscaler_of_the_set(servers: Arc<Servers>) -> Result<()> {
    let (site, line) = (Site::new(&servers, "").await?, format!("web {WAIT}"));
    let mut autoscaler = object("autoscaling/v2", "HorizontalPodAutoscaler", "web");
    autoscaler["spec"] = json!({"maxReplicas": 5,
        "scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}});
    let autoscaler = annotated(autoscaler, "muster.dev/health", "ignore");
    let release = |image| {
        let mut web = deployment("web", image);
        web["spec"]["replicas"] = 2.into();
        [web, autoscaler.clone()]
    };
    site.apply(0, &line, &release("web:1")).await?;
    let web = site.workload("deployments", "web");
    let scale = format!("{}/scale", web.path());
    let three = json!({"spec": {"replicas": 3}});
    let rest = site.bed.cluster().rest();
    rest.merge_patch(&scale, &three).await?.ok()?;
    site.apply(0, &line, &release("web:2")).await?;
    let web = web.get().await?;
    ensure!(web["spec"]["replicas"] == 3, "{web}");
    let note = "spec.replicas is left to HorizontalPodAutoscaler web";
    let works = site.bed.kubectl("get manifestworks -A -o json", "").await?;
    ensure!(works.contains(note), "{works}");
    Ok(())
}

async fn a_stateful_set_is_recreated_around_its_pods_and_claims(
    servers: Arc<Servers>,
) -> Result<()> {
    let (site, line) = (Site::new(&servers, "").await?, format!("db {WAIT}"));
    let release = |template: &str, size: &str| {
        let mut db = annotated(deployment("db", "db:1"), "muster.dev/recreate", "true");
        db["kind"] = json!("StatefulSet");
        let mut spec = claim(template)["spec"].clone();
        spec["resources"]["requests"]["storage"] = size.into();
        db["spec"]["replicas"] = 1.into();
        db["spec"]["volumeClaimTemplates"] =
            json!([{"metadata": {"name": template}, "spec": spec}]);
        db["spec"]["persistentVolumeClaimRetentionPolicy"] = json!({"whenDeleted": "Delete"});
        // No volume is needed where no scheduler looks.
        db["spec"]["template"]["spec"]["nodeName"] = NODE.into();
        [db]
    };
    let db = site.workload("statefulsets", "db");
    let pod = site.bed.live(&site.collection("pods"), "db-0");
    let data = site.collection("persistentvolumeclaims");
    let data = site.bed.live(&data, "data-db-0");
    let uids = async || -> Result<[Value; 3]> {
        let all = [db.get().await?, pod.get().await?, data.get().await?];
        ensure!(
            all.iter()
                .all(|it| it["metadata"]["deletionTimestamp"].is_null())
        );
        Ok(all.map(|it| it["metadata"]["uid"].clone()))
    };
    site.apply(0, &line, &release("data", "1Gi")).await?;
    let before = uids().await?;
    site.apply(0, &line, &release("data", "2Gi")).await?;
    let after = uids().await?;
    ensure!(after[0] != before[0] && after[1..] == before[1..]);

    site.apply(0, "db", &release("other", "2Gi")).await?;
    site.says("db", "its pods lack the claim other").await?;
    ensure!(uids().await? == after);
    Ok(())
}

async fn a_hook_that_is_a_custom_resource_is_new_in_each_release(
    servers: Arc<Servers>,
) -> Result<()> {
    let (site, line) = (Site::new(&servers, "").await?, format!("web {WAIT}"));
    let group = format!("{}.example.com", site.namespace);
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let type_ = definition(&group, &schema);
    let migration = object(&format!("{group}/v1"), "Widget", "migrate");
    let migration = hook(migration, "pre-install,pre-upgrade");
    let widgets = collection(&migration, &site.namespace);
    let widget = site.bed.live(&widgets, "migrate");
    let uid_after = async |code, image| -> Result<Value> {
        let release = [type_.clone(), migration.clone(), deployment("web", image)];
        site.apply(code, &line, &release).await?;
        Ok(widget.get().await?["metadata"]["uid"].clone())
    };
    let (first, second) = (uid_after(0, "web:1").await?, uid_after(0, "web:2").await?);
    ensure!(first != second);
    ensure!(uid_after(0, "web:2").await? == second);
    site.apply(
        0,
        "web",
        &[
            type_.clone(),
            migration.clone(),
            deployment("web", "unready:3"),
        ],
    )
    .await?;
    let is_new = |it: &Value| it["metadata"]["uid"] != second;
    let third = widget.is("a third run", is_new).await?["metadata"]["uid"].clone();
    site.bed.exits(0, "rollout abort web", "").await?;
    site.says("web", "rolled back to revision 2").await?;
    ensure!(widget.get().await?["metadata"]["uid"] == third);
    Ok(())
}

async fn a_custom_hook_is_deleted_only_once_it_has_succeeded(servers: Arc<Servers>) -> Result<()> {
    let site = Site::new(&servers, "").await?;
    let group = format!("{}.example.com", site.namespace);
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let mut type_ = definition(&group, &schema);
    type_["spec"]["versions"][0]["subresources"] = json!({"status": {}});
    let migration = object(&format!("{group}/v1"), "Widget", "migrate");
    let migration = hook(migration, "pre-install");
    let migration = annotated(migration, "helm.sh/hook-delete-policy", "hook-succeeded");
    let widgets = collection(&migration, &site.namespace);
    let widget = site.bed.live(&widgets, "migrate");
    let release = [type_, migration, deployment("web", "web:1")];
    site.apply(0, "web", &release).await?;
    widget.appears().await?;
    widget.set_status(json!({"phase": "Pending"})).await?;
    site.says("web", "migrate").await?;
    site.workload("deployments", "web").is_absent().await?;
    widget.set_status(json!({"phase": "Succeeded"})).await?;
    widget.disappears().await?;
    let status = "rollout status web --timeout 2m";
    site.bed.exits(0, status, "").await.map(drop)
}

async fn a_dropped_service_account_leaves_its_workload(servers: Arc<Servers>) -> Result<()> {
    let (site, line) = (Site::new(&servers, "").await?, format!("web {WAIT}"));
    let mut named = deployment("web", "web:1");
    named["spec"]["template"]["spec"]["serviceAccountName"] = json!("web");
    let account = object("v1", "ServiceAccount", "web");
    site.apply(0, &line, &[account, named]).await?;
    site.apply(0, &line, &[deployment("web", "web:1")]).await?;
    let web = site.workload("deployments", "web").get().await?;
    let pod = &web["spec"]["template"]["spec"];
    ensure!(pod["serviceAccountName"].is_null(), "{pod}");
    Ok(())
}

async fn a_node_that_was_down_is_named_and_fails_no_daemon_set(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::new(&servers, "").await?;
    let name = format!("down-{}", site.namespace);
    let node = site.bed.live("/api/v1/nodes", &name);
    let mut down = object("v1", "Node", &name);
    down["spec"] = json!({"taints": [{"key": "down", "effect": "NoSchedule"}]});
    down["status"] = json!({"allocatable": {"pods": "2", "cpu": "1", "memory": "1Gi"},
        "conditions": [{"type": "Ready", "status": "Unknown",
            "lastTransitionTime": "2020-01-01T00:00:00Z"}]});
    node.create(&down).await?;
    let mut logs = deployment("logs", "logs:1");
    logs["kind"] = json!("DaemonSet");
    logs["spec"]["template"]["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    let named = async {
        site.apply(0, &format!("logs {WAIT}"), &[logs.clone()])
            .await?;
        let before = format!("down before the release: {name}");
        site.says("logs", &before).await?;

        // The release may be what has taken a node down afterwards.
        let later = json!({"conditions": [{"type": "Ready", "status": "Unknown",
            "lastTransitionTime": "2999-01-01T00:00:00Z"}]});
        node.set_status(later).await?;
        logs["metadata"]["name"] = json!("later");
        logs["spec"]["selector"]["matchLabels"] = json!({"later": "true"});
        logs["spec"]["template"]["metadata"]["labels"] = json!({"later": "true"});
        site.apply(0, "later", &[logs]).await?;
        let since = format!("nodes that are down: {name}");
        site.says("later", &since).await.map(drop)
    };
    let named = Box::pin(named).await;
    node.delete().await?;
    named
}

async fn characters_that_yaml_treats_specially_arrive(servers: Arc<Servers>) -> Result<()> {
    let (site, line) = (Site::new(&servers, "").await?, format!("text {WAIT}"));
    for text in ["a \u{2028} b \u{2029} c", "a \u{85} b"] {
        let mut map = object("v1", "ConfigMap", "text");
        map["data"] = json!({"text": text});
        site.apply(0, &line, &[map]).await?;
        let maps = site.collection("configmaps");
        let stored = site.bed.live(&maps, "text").get().await?;
        ensure!(stored["data"]["text"] == text, "{stored}");
    }
    Ok(())
}
