//! A team's sets reach only its clusters, and only with its rights.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::fixture::{Site, on_each_hub, path, reports, set};
use crate::support::bed::{EDGE, HubKind};
use crate::support::{Servers, Story};

pub(super) fn stories() -> Vec<Story> {
    on_each_hub![
        the_page_on_teams_can_be_followed,
        ocms_binding_closes_a_cluster_to_others_and_deletes_nothing,
        a_team_deletes_only_what_is_its_own,
    ]
}

const SETS: &str = "manifestworkreplicasets";

fn map(name: &str, text: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"text": text}})
}

async fn the_page_on_teams_can_be_followed(servers: Arc<Servers>, hub: HubKind) -> Result<()> {
    let site = Site::on(&servers, hub, "hub.require_bindings = true").await?;
    let team = &site.namespace;
    site.follow_the_page(&servers, &map("web", "one").to_string())
        .await?;
    site.on_edge("configmaps", "web")
        .has_data(json!({"text": "one"}))
        .await?;

    let root = json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRoleBinding",
        "metadata": {"name": team}, "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "User", "name": "ann"}]});
    let apply = format!("apply root -n {team} -f - --all-clusters --target-namespace {team}");
    site.member(0, &apply, &root.to_string()).await?;
    reports(&site.on_hub(team, SETS, "root"), "not allowed").await?;
    let bindings = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    site.bed.live(bindings, team).is_absent().await?;

    let apply = "apply web -f - --all-clusters";
    site.bed
        .exits(0, apply, &map("web", "two").to_string())
        .await?;
    reports(
        &site.on_hub("default", "placements", "web"),
        "ClustersNotBound",
    )
    .await?;

    for name in ["muster-teams", "kube-system", EDGE] {
        let create = format!("team create {name} --cluster-set global");
        site.bed.exits(2, &create, "").await?;
    }

    // When a cluster leaves, the work of the executor may go before those of the team.
    let executor = format!("delete {team} -n muster-teams");
    site.bed.exits(0, &executor, "").await?;
    for name in ["web", "root"] {
        site.member(0, &format!("delete {name}"), "").await?;
    }
    site.on_edge("configmaps", "web").disappears().await
}

async fn a_team_deletes_only_what_is_its_own(servers: Arc<Servers>, hub: HubKind) -> Result<()> {
    let site = Site::on(&servers, hub, "").await?;
    let (team, bed) = (&site.namespace, &site.bed);
    let create = format!("team create {team} --cluster-set global --user ann");
    bed.exits(0, &create, "").await?;
    let ann = async |line: &str, input: &Value| {
        let line = format!("{line} -n {team}");
        site.runs("ann", 0, &line, &input.to_string()).await
    };
    let flags = format!("-f - --all-clusters --target-namespace {team}");

    // An adopted object is kept, by each of two sets with one name.
    let [ours, theirs] = ["ours", "theirs"].map(|it| site.on_edge("configmaps", it));
    ours.create(&map("ours", "one")).await?;
    theirs.create(&map("theirs", "one")).await?;
    ann(&format!("apply web {flags} --wait"), &map("ours", "one")).await?;
    let orphan = format!("delete web --orphan -n {team}");
    site.runs("ann", 1, &orphan, "").await?;
    let web = site.on_hub(team, SETS, "web").get().await?;
    ensure!(web["metadata"]["generation"] == 1, "{web}");
    ann("delete web --yes", &Value::Null).await?;
    bed.exits(
        0,
        "team create other --cluster-set global --no-executor",
        "",
    )
    .await?;
    let line = format!("apply web -n other {flags} --wait");
    bed.exits(0, &line, &map("theirs", "one").to_string())
        .await?;
    bed.exits(0, "delete web -n other --yes", "").await?;

    let listed = ann("kept", &Value::Null).await?;
    ensure!(
        listed.contains("/ours") && !listed.contains("/theirs"),
        "{listed}"
    );
    for line in ["kept -A", "kept delete web -n other --adopted --yes"] {
        site.runs("ann", 1, line, "").await?;
    }
    ann("kept delete web --yes", &Value::Null).await?;
    ours.get().await?;
    ann("kept delete web --adopted --yes", &Value::Null).await?;
    ours.disappears().await?;

    // A stub of an object beyond the executor's rights, first as a hook that never runs.
    let elsewhere = bed.cluster().namespace().await?;
    let mut stub = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "key", "namespace": elsewhere}});
    let foreign = bed.live(&path(&elsewhere, "configmaps"), "key");
    foreign.create(&stub).await?;
    stub["metadata"]["annotations"] = json!({"helm.sh/hook": "test"});
    let spec = json!({"placementRefs": [{"name": "all"}], "hooks": "Helm",
        "manifestWorkTemplate": {"workload": {"manifests": [stub]}}});
    let placement = site.on_hub(team, "placements", "all");
    let all = json!({"apiVersion": "cluster.open-cluster-management.io/v1beta1", "kind": "Placement",
        "metadata": {"name": "all"}, "spec": {}});
    placement.create(&all).await?;
    let stubs = site.on_hub(team, SETS, "stubs");
    stubs.create(&set("stubs", &spec)).await?;
    reports(&stubs, "1/1").await?;
    stubs.merge(json!({"spec": {"hooks": "None"}})).await?;
    reports(&stubs, "not allowed").await?;
    ann("delete stubs --yes", &Value::Null).await?;
    let left = foreign.get().await?;
    ensure!(left["metadata"]["ownerReferences"].is_null(), "{left}");
    theirs.get().await.map(drop)
}

async fn ocms_binding_closes_a_cluster_to_others_and_deletes_nothing(
    servers: Arc<Servers>,
    hub: HubKind,
) -> Result<()> {
    let site = Site::on(&servers, hub, "hub.defaults = 'ocm'").await?;
    site.bed.register("far").await?;
    site.move_cluster(EDGE, "blue").await?;
    let apply = async |name: &str, text: &str| {
        let line = format!(
            "apply {name} -f - --all-clusters --strategy all --target-namespace {}",
            site.namespace
        );
        site.bed.exits(0, &line, &map(name, text).to_string()).await
    };
    apply("old", "one").await?;
    let old = site.on_edge("configmaps", "old");
    let before = old.has_data(json!({"text": "one"})).await?;

    let create = "team create blue --cluster-set blue --no-executor";
    site.bed.exits(0, create, "").await?;
    let barred = "no updates for 1 cluster, first edge";
    reports(&site.on_hub("default", SETS, "old"), barred).await?;
    apply("old", "two").await?;
    apply("new", "two").await?;
    let placement = reports(
        &site.on_hub("default", "placements", "new"),
        "ClustersNotBound",
    )
    .await?;
    ensure!(
        placement["status"]["numberOfSelectedClusters"] == 1,
        "{placement}"
    );

    let mut manifest = map("forged", "two");
    manifest["metadata"]["namespace"] = json!(site.namespace);
    forge(&site, &manifest).await?;
    reports(&site.on_hub("default", SETS, "forged"), barred).await?;
    let tree = site.bed.exits(0, "explain mwrs forged -o wide", "").await?;
    ensure!(tree.contains("it gets no updates"), "{tree}");
    let works = |cluster| site.all(cluster, "manifestworks");
    let have_two = |it: &Value| {
        it["items"].as_array().is_some_and(|all| {
            all.len() == 3
                && all
                    .iter()
                    .all(|it| it["spec"].to_string().contains("\"two\""))
        })
    };
    works("far").is("be updated", have_two).await?;
    let kept = works(EDGE).get().await?;
    ensure!(kept["items"].as_array().map(Vec::len) == Some(1), "{kept}");
    ensure!(kept["items"][0]["metadata"]["generation"] == 1, "{kept}");

    site.bed
        .exits(
            0,
            "team create default --cluster-set blue --no-executor",
            "",
        )
        .await?;
    let after = old.has_data(json!({"text": "two"})).await?;
    ensure!(after["metadata"]["uid"] == before["metadata"]["uid"]);
    site.on_edge("configmaps", "new").appears().await.map(drop)
}

/// Writes a set, and a decision for both clusters. Its placement is invalid, so that decision stays.
async fn forge(site: &Site, manifest: &Value) -> Result<()> {
    const GROUP: &str = "cluster.open-cluster-management.io";
    let (api, placement) = (
        format!("{GROUP}/v1beta1"),
        site.on_hub("default", "placements", "forged"),
    );
    let invalid = json!({"requiredClusterSelector": {"celSelector": {"celExpressions": ["("]}}});
    placement
        .create(
            &json!({"apiVersion": api, "kind": "Placement", "metadata": {"name": "forged"},
        "spec": {"predicates": [invalid]}}),
        )
        .await?;
    let decision = site.on_hub("default", "placementdecisions", "forged");
    let labels = json!({format!("{GROUP}/placement"): "forged", format!("{GROUP}/decision-group-index"): "0"});
    decision
        .create(&json!({"apiVersion": api, "kind": "PlacementDecision",
        "metadata": {"name": "forged", "labels": labels}}))
        .await?;
    let clusters = [EDGE, "far"].map(|name| json!({"clusterName": name, "reason": ""}));
    decision.set_status(json!({"decisions": clusters})).await?;
    let spec = json!({"placementRefs": [{"name": "forged"}],
        "manifestWorkTemplate": {"workload": {"manifests": [manifest]}}});
    site.rest
        .post(&path("default", SETS), &set("forged", &spec))
        .await?
        .created()
        .map(drop)
}
