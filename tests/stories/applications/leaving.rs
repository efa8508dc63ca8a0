//! When an application leaves a cluster, and when it stays.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::data::uid;
use super::fixture::{App, WAIT, has, on_terminal};
use crate::support::bed::{Bed, EDGE, Setup};
use crate::support::live::LIMIT;
use crate::support::manifests::{claim, config_map, deployment, documents, service};
use crate::support::{Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_narrower_selection_needs_a_yes,
        a_consent_ends_when_its_removal_is_cancelled,
        a_suspension_removes_nothing_and_a_detach_needs_a_yes,
        a_set_on_one_cluster_moves_once_the_new_one_has_succeeded,
        the_brake_holds_the_wrong_folder_and_lets_configuration_through,
        a_strategy_that_a_user_has_written_may_overwrite,
    ]
}

/// Starts a bed whose removals settle quickly, with further simulated clusters.
async fn start(servers: &Servers, others: &[&str]) -> Result<App> {
    let setup = Setup {
        hub_settings: "hub.deselect_after = '1s'\nhub.min_success_time = '1s'",
        agent_settings: "feedback.poll_interval = '1s'",
        ..Setup::default()
    };
    let mut bed = Bed::start(servers, setup).await?;
    for cluster in others {
        bed.register(cluster).await?;
        bed.start_agent(cluster).await?;
    }
    let namespace = bed.cluster().namespace().await?;
    Ok(App { bed, namespace })
}

async fn apply(app: &App, flags: &str, manifests: &[Value]) -> Result<String> {
    let line = format!(
        "apply app -f - --target-namespace {} {flags}",
        app.namespace
    );
    app.bed.exits(0, &line, &documents(manifests)).await
}

/// Waits until the output of kubectl is as expected.
async fn shows(app: &App, line: &str, expected: &str) -> Result<()> {
    eventually(LIMIT, expected, || async {
        let found = app.bed.kubectl(line, "").await?;
        ensure!(found == expected, "{found}");
        Ok(())
    })
    .await
}

async fn is_in(app: &App, clusters: &str) -> Result<()> {
    let line =
        "get manifestworks -A -l !muster.dev/query -o jsonpath={.items[*].metadata.namespace}";
    shows(app, line, clusters).await
}

async fn waits(app: &App, reason: &str) -> Result<()> {
    let line =
        r#"get mwrs app -o jsonpath={.status.conditions[?(@.type=="RemovalPending")].reason}"#;
    shows(app, line, reason).await
}

async fn label(app: &App, cluster: &str, label: &str) -> Result<()> {
    let line = format!("label --overwrite managedcluster {cluster} {label}");
    app.bed.kubectl(&line, "").await.map(drop)
}

async fn a_narrower_selection_needs_a_yes(servers: Arc<Servers>) -> Result<()> {
    let (mut app, all) = (
        start(&servers, &["a", "b", "c"]).await?,
        [config_map("map", "")],
    );
    app.apply(WAIT, &all).await?;
    has(
        &apply(&app, "-l name!=a", &all).await?,
        &["leaves 1 cluster: a", "--removal"],
    )?;
    waits(&app, "WaitingForApproval").await?;
    app.bed.stop_hub().await?;
    app.bed.start_hub().await?;
    apply(&app, WAIT, &[config_map("map", "new")]).await?;
    is_in(&app, "a b c edge").await?;
    app.bed
        .exits(0, "rollout approve app --removal", "")
        .await?;
    is_in(&app, "b c edge").await?;

    apply(&app, "-l name!=a,name!=b", &all).await?;
    waits(&app, "WaitingForApproval").await?;
    has(&apply(&app, "--yes", &all).await?, &["leaves 1 cluster: b"])?;
    is_in(&app, "c edge").await?;

    let file = app.bed.dir().join("map.yaml");
    std::fs::write(&file, documents(&all))?;
    let line = format!("$MUSTER apply app -f '{}' -l name=edge", file.display());
    for (answer, code, clusters) in [("n\n", 1, "c edge"), ("y\n", 0, "edge")] {
        let (ended, printed) = on_terminal(&app.bed, &line, answer).await?;
        ensure!(ended == Some(code), "{printed}");
        has(&printed, &["leaves 1 cluster: c", "[y/N]"])?;
        is_in(&app, clusters).await?;
    }
    Ok(())
}

async fn a_consent_ends_when_its_removal_is_cancelled(servers: Arc<Servers>) -> Result<()> {
    let (app, all) = (
        start(&servers, &["a"]).await?,
        [config_map("map", ""), claim("data")],
    );
    app.apply(WAIT, &all).await?;
    has(
        &apply(&app, "-l tier=new --yes", &all).await?,
        &["/data: delete"],
    )?;
    waits(&app, "WaitingForApproval").await?;
    label(&app, "--all", "tier=new").await?;
    waits(&app, "").await?;
    shows(
        &app,
        r"get mwrs app -o jsonpath={.metadata.annotations.muster\.dev/consent}",
        "",
    )
    .await?;

    label(&app, EDGE, "tier-").await?;
    is_in(&app, "a").await?;
    app.live(&all[0]).disappears().await?;
    uid(&app.live(&all[1])).await.map(drop)
}

async fn a_suspension_removes_nothing_and_a_detach_needs_a_yes(
    servers: Arc<Servers>,
) -> Result<()> {
    let mut app = start(&servers, &["a"]).await?;
    let map = app.live(&config_map("map", ""));
    app.apply(WAIT, &[config_map("map", "one")]).await?;
    let before = uid(&map).await?;
    let accept = |is_on: bool| {
        let patch = json!({"spec": {"hubAcceptsClient": is_on}});
        format!("patch managedcluster edge --type merge -p {patch}")
    };
    app.bed.kubectl(&accept(false), "").await?;
    shows(
        &app,
        "get mwrs app -o jsonpath={.status.blockers[*].reason}",
        "Suspended",
    )
    .await?;
    app.bed.stop_hub().await?;
    app.bed.start_hub().await?;
    let printed = apply(&app, WAIT, &[config_map("map", "two")]).await?;
    ensure!(!printed.contains("leaves"), "{printed}");
    map.has_data(json!({"text": "one"})).await?;
    app.bed.kubectl(&accept(true), "").await?;
    map.has_data(json!({"text": "two"})).await?;
    ensure!(uid(&map).await? == before);

    has(
        &app.bed.exits(1, "detach edge", "").await?,
        &["set default/app", "--yes"],
    )?;
    apply(&app, WAIT, &[config_map("map", "three")]).await?;
    map.has_data(json!({"text": "three"})).await?;
    has(
        &app.bed.exits(0, "detach edge --yes", "").await?,
        &["set default/app"],
    )?;
    map.disappears().await
}

async fn a_set_on_one_cluster_moves_once_the_new_one_has_succeeded(
    servers: Arc<Servers>,
) -> Result<()> {
    let (mut app, all) = (start(&servers, &[]).await?, [deployment("web", "web:1")]);
    app.bed.register("new").await?;
    label(&app, EDGE, "runs=app").await?;
    apply(&app, &format!("-l runs=app {WAIT}"), &all).await?;
    label(&app, EDGE, "runs-").await?;
    label(&app, "new", "runs=app").await?;
    waits(&app, "WaitingForNewCluster").await?;
    app.bed.stop_hub().await?;
    app.bed.start_hub().await?;
    is_in(&app, "edge new").await?;
    app.bed.start_agent("new").await?;
    is_in(&app, "new").await
}

/// Writes the set `app` by hand, with a placement for the clusters in `values`.
pub(super) async fn write(
    app: &App,
    clusters: &[&str],
    manifests: &[Value],
    configs: Value,
) -> Result<()> {
    let (name, mut manifests) = (clusters.concat(), manifests.to_vec());
    for manifest in &mut manifests {
        manifest["metadata"]["namespace"] = json!(app.namespace);
    }
    let selector =
        json!({"matchExpressions": [{"key": "name", "operator": "In", "values": clusters}]});
    let placement = json!({"apiVersion": "cluster.open-cluster-management.io/v1beta1",
        "kind": "Placement", "metadata": {"name": name},
        "spec": {"predicates": [{"requiredClusterSelector": {"labelSelector": selector}}]}});
    let set = json!({"apiVersion": "work.open-cluster-management.io/v1alpha1",
        "kind": "ManifestWorkReplicaSet", "metadata": {"name": "app"},
        "spec": {"placementRefs": [{"name": name}], "manifestWorkTemplate":
            {"workload": {"manifests": manifests}, "manifestConfigs": configs}}});
    let input = documents(&[placement, set]);
    app.bed
        .kubectl("apply --server-side -f -", &input)
        .await
        .map(drop)
}

async fn the_brake_holds_the_wrong_folder_and_lets_configuration_through(
    servers: Arc<Servers>,
) -> Result<()> {
    let app = start(&servers, &["a", "b", "c"]).await?;
    let maps = ["one", "two", "three"].map(|it| config_map(it, ""));
    write(&app, &["a", "b", "c"], &maps, json!([])).await?;
    is_in(&app, "a b c").await?;
    write(&app, &[EDGE], &maps, json!([])).await?;
    is_in(&app, EDGE).await?;
    app.live(&maps[2]).appears().await?;
    write(&app, &[EDGE], &maps[..1], json!([])).await?;
    app.live(&maps[2]).disappears().await?;

    let folder = |name| {
        [
            deployment(name, "web:1"),
            service(name),
            config_map(name, ""),
        ]
    };
    write(&app, &[EDGE], &folder("web"), json!([])).await?;
    app.bed
        .exits(0, "rollout status app --timeout 2m", "")
        .await?;
    write(&app, &[EDGE], &folder("other"), json!([])).await?;
    waits(&app, "ObjectsDropped").await?;
    let (_, details) = app
        .bed
        .hub()?
        .get("/dashboard/revisions?set=default/app")
        .await?;
    let dropped = details.parse::<Value>()?["dropped"].take();
    let count = dropped["objects"].as_array().map(Vec::len);
    ensure!(count == Some(3) && dropped["release"].is_u64(), "{details}");
    uid(&app.live(&folder("web")[0])).await?;
    app.live(&folder("other")[0]).is_absent().await
}

async fn a_strategy_that_a_user_has_written_may_overwrite(servers: Arc<Servers>) -> Result<()> {
    let app = start(&servers, &[]).await?;
    let forced = json!({"type": "ServerSideApply", "serverSideApply": {"force": true}});
    let strategies = [
        ("forced", forced),
        ("updated", json!({"type": "Update"})),
        ("plain", Value::Null),
    ];
    let (mut maps, mut configs) = (Vec::new(), Vec::new());
    for (name, strategy) in strategies {
        let theirs = config_map(name, "theirs");
        app.live(&theirs).create_as("someone", &theirs).await?;
        maps.push(config_map(name, "mine"));
        let id = json!({"resource": "configmaps", "namespace": app.namespace, "name": name});
        configs.extend(
            strategy
                .is_object()
                .then(|| json!({"resourceIdentifier": id, "updateStrategy": strategy})),
        );
    }
    write(&app, &[EDGE], &maps, configs.into()).await?;
    has(
        &app.bed
            .exits(3, "rollout status app --timeout 2m", "")
            .await?,
        &["plain", "--take-over"],
    )?;
    for (map, text) in maps.iter().zip(["mine", "mine", "theirs"]) {
        app.live(map).has_data(json!({"text": text})).await?;
    }
    Ok(())
}
