//! What would change is shown before it does, and objects of others are not taken over.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::fixture::LIMIT;
use crate::stories::rollouts::rollout::{Fleet, cluster_section, config_map, placement, set};
use crate::support::{Story, World, eventually};

pub(super) fn stories() -> Vec<Story> {
    on_each_backend![
        a_diff_is_summed_over_clusters_and_changes_nothing,
        an_existing_object_is_adopted_only_as_the_policy_allows,
    ]
}

async fn a_diff_is_summed_over_clusters_and_changes_nothing(world: World) -> Result<()> {
    let spoke = world.own_cluster().await?;
    let spoke = spoke.cluster();
    let clusters =
        cluster_section("a", spoke.kubeconfig()) + "\n[[clusters]]\nname = \"b\"\nsimulated = true";
    let fleet = Fleet::on(&world, &clusters).await?;
    fleet.create(&placement()).await?;
    fleet
        .create(&set(&json!([config_map("app"), config_map("old")])))
        .await?;
    fleet.is_ready().await?;
    fleet
        .prints(
            0,
            "diff mwrs web",
            "in 3 clusters (a, b, simulated): no changes",
        )
        .await?;

    let file = tempfile::NamedTempFile::new()?;
    let diff = async |code, manifests: Value, flags: &str| {
        let mut web = set(&manifests);
        web["spec"]["adoptionPolicy"] = "Always".into();
        std::fs::write(&file, web.to_string())?;
        fleet
            .exits(
                code,
                &format!("diff mwrs web -f {}{flags}", file.path().display()),
            )
            .await
    };
    let mut changed = config_map("app");
    changed["data"]["a"] = "c".into();
    let secret = json!({"apiVersion": "v1", "kind": "Secret",
        "metadata": {"namespace": "default", "name": "key"}, "data": {"key": "aGlkZGVu"}});
    let create = [
        "create",
        "secret",
        "generic",
        "key",
        "--from-literal=key=other",
    ];
    spoke.kubectl(&create).await?.ok()?;
    let new = json!([changed, secret]);
    let text = diff(1, new.clone(), "").await?;
    let (many, one) = text.split_once("in 1 cluster (a):").unwrap_or_default();
    ensure!(
        many.starts_with("in 2 clusters (b, simulated):")
            && many.contains("Secret default/key: create"),
        "{text}"
    );
    let parts = [
        "ConfigMap default/app: update",
        r#"+ data.a: "c""#,
        "default/old: delete",
        "Secret default/key: update",
    ];
    ensure!(
        parts.iter().all(|it| one.contains(it)) && !text.contains("aGlkZGVu"),
        "{text}"
    );

    let text = diff(1, new, " --cluster b --timeout 0s").await?;
    ensure!(
        text.starts_with("in 1 cluster (b), estimated because no dry run"),
        "{text}"
    );
    let text = diff(2, json!([config_map("Not_Valid")]), " --cluster a").await?;
    ensure!(
        text.contains("ConfigMap default/Not_Valid: error: "),
        "{text}"
    );
    fleet
        .prints(
            2,
            "diff mwrs web --cluster c",
            "cluster c is not one of its clusters",
        )
        .await?;
    fleet
        .prints(2, "diff mwrs web -f missing.yaml", "missing.yaml")
        .await?;

    eventually(LIMIT, "the dry runs to go", || async {
        let works = fleet
            .kubectl(&["get", "manifestworks", "-A", "-o", "name"])
            .await?;
        ensure!(works.lines().count() == 3, "{works}");
        Ok(())
    })
    .await?;
    let data = [
        "get",
        "cm/app",
        "cm/old",
        "secret/key",
        "-o",
        "jsonpath={.items[*].data.*}",
    ];
    let data = spoke.kubectl(&data).await?.ok()?;
    ensure!(data == "b b b3RoZXI=", "{data}");
    Ok(())
}

async fn an_existing_object_is_adopted_only_as_the_policy_allows(world: World) -> Result<()> {
    let spoke = world.own_cluster().await?;
    let spoke = spoke.cluster();
    spoke
        .kubectl(&["create", "configmap", "app", "--from-literal=a=mine"])
        .await?
        .ok()?;
    let fleet = Fleet::on(&world, &cluster_section("a", spoke.kubeconfig())).await?;

    let report = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
        "metadata": {"namespace": "a", "name": "report"},
        "spec": {"workload": {"manifests": [config_map("app")]}, "manifestConfigs": [{
            "resourceIdentifier": {"resource": "configmaps", "namespace": "default", "name": "app"},
            "updateStrategy": {"type": "ReadOnly"},
            "conditionRules": [{"condition": "Drifted", "type": "WellKnownConditions"}]}]}});
    fleet.create(&report).await?;
    eventually(LIMIT, "the drift to be reported", || async {
        let status = fleet.get(&["manifestwork", "report", "-n", "a"]).await?["status"].to_string();
        ensure!(
            status.contains(r#"- data.a: \"mine\"\n+ data.a: \"b\""#),
            "{status}"
        );
        Ok(())
    })
    .await?;
    fleet
        .kubectl(&["delete", "manifestwork", "report", "-n", "a"])
        .await?;

    fleet.create(&placement()).await?;
    let mut set = set(&json!([config_map("app")]));
    set["spec"]["adoptionPolicy"] = "Never".into();
    // With a health check, a refusal that lasts five seconds would fail the release.
    set["spec"]["healthCheck"] = "Applied".into();
    fleet.create(&set).await?;
    fleet
        .reaches(
            "Ready",
            "NotAllClustersAvailable",
            "the adoption policy is Never",
        )
        .await?;
    fleet.put("/spec/adoptionPolicy", "IfEqual".into()).await?;
    fleet
        .reaches(
            "Ready",
            "NotAllClustersAvailable",
            "IfEqual: data.a differs",
        )
        .await?;
    let object = spoke
        .kubectl(&["get", "cm/app", "-o", "json"])
        .await?
        .ok()?;
    ensure!(
        object.contains("mine") && !object.contains("ownerReferences"),
        "{object}"
    );
    fleet.change("mine").await?;
    fleet
        .reaches("Ready", "AllClustersAvailable", "2/2")
        .await
        .map(drop)
}
