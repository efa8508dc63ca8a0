//! A team's manifests have no effect beyond its rights, and give way to the administrator's.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::fixture::{Site, path, reports};
use crate::support::bed::HubKind;
use crate::support::manifests::{
    annotated, claim, config_map, documents, hook, job, object, secret,
};
use crate::support::{Servers, Story};

pub(super) fn stories() -> Vec<Story> {
    once![
        the_administrator_prevails_over_an_earlier_object_of_a_team,
        a_denied_manifest_keeps_no_namespace_and_reveals_no_object,
        an_object_moves_from_the_administrator_to_a_team_whose_hook_still_runs,
    ]
}

const SETS: &str = "manifestworkreplicasets";
const WAIT: &str = "--wait --timeout 2m";

async fn start(servers: &Servers) -> Result<Site> {
    let site = Site::on(servers, HubKind::Embedded, "").await?;
    let create = format!(
        "team create {} --cluster-set global --user ann",
        site.namespace
    );
    site.bed.exits(0, &create, "").await?;
    let create = "team create default --cluster-set global --no-executor";
    site.bed.exits(0, create, "").await?;
    Ok(site)
}

async fn ann_applies(site: &Site, flags: &str, objects: &[Value]) -> Result<()> {
    let team = &site.namespace;
    let line = format!("apply web -n {team} -f - --all-clusters --target-namespace {team} {flags}");
    site.runs("ann", 0, &line, &documents(objects))
        .await
        .map(drop)
}

async fn the_administrator_prevails_over_an_earlier_object_of_a_team(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = start(&servers).await?;
    let team = &site.namespace;
    let mut wider = config_map("wider", "closed");
    wider["data"]["exception"] = "all".into();
    let mut fixed = config_map("fixed", "open");
    fixed["immutable"] = true.into();
    fixed["metadata"]["finalizers"] = json!(["example.com/hold"]);
    let mut shared = claim("logs");
    shared["spec"]["accessModes"] = json!(["ReadWriteMany"]);
    let key = annotated(secret("key", "first"), "muster.dev/keep-values", "true");
    let objects = [config_map("other", "open"), wider, fixed, shared, key];
    ann_applies(&site, WAIT, &objects).await?;
    let key = site.on_edge("secrets", "key");
    let values = key.get().await?["data"].clone();

    let names = ["other", "wider", "fixed"];
    let line = format!("apply policy -f - --all-clusters --target-namespace {team} {WAIT}");
    let mut policies = Vec::from(names.map(|it| config_map(it, "closed")));
    policies.extend([claim("logs"), secret("key", "second")]);
    site.bed.exits(0, &line, &documents(&policies)).await?;
    let explained = site.bed.exits(0, "explain mwrs policy -o wide", "").await?;
    ensure!(explained.contains("a team's object stays"), "{explained}");
    let conflict = "conflict with set default/policy";
    reports(&site.on_hub(team, SETS, "web"), conflict).await?;
    for name in names {
        let map = site.on_edge("configmaps", name);
        map.has_data(json!({"text": "closed"})).await?;
    }
    ensure!(key.get().await?["data"] == values);
    Ok(())
}

async fn a_denied_manifest_keeps_no_namespace_and_reveals_no_object(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = start(&servers).await?;
    let (team, foreign) = (&site.namespace, format!("{}-foreign", site.namespace));
    let secret = |name: &str| {
        let mut secret = object("v1", "Secret", name);
        secret["metadata"]["namespace"] = json!(foreign);
        secret
    };
    let line = format!("apply base -f - --all-clusters --target-namespace {foreign} {WAIT}");
    site.bed
        .exits(0, &line, &documents(&[secret("present")]))
        .await?;
    site.bed
        .live(&path(&foreign, "secrets"), "present")
        .get()
        .await?;

    let set = site.on_hub(team, SETS, "web");
    ann_applies(&site, "", &[secret("present")]).await?;
    reports(&set, "present").await?;
    ann_applies(&site, "", &[secret("absent")]).await?;
    reports(&set, "absent").await?;
    let explain = format!("explain mwrs web -n {team} -o wide");
    let tree = site.runs("ann", 0, &explain, "").await?;
    ensure!(
        tree.contains("absent") && !tree.contains("present"),
        "{tree}"
    );

    site.bed.exits(0, "delete base --timeout 2m", "").await?;
    let namespace = site.bed.live("/api/v1/namespaces", &foreign);
    namespace.disappears().await
}

async fn an_object_moves_from_the_administrator_to_a_team_whose_hook_still_runs(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = start(&servers).await?;
    let (team, moved) = (&site.namespace, config_map("moved", "a"));
    let line = format!("apply old -f - --all-clusters --target-namespace {team} {WAIT}");
    let input = documents(&[moved.clone(), config_map("dropped", "a")]);
    site.bed.exits(0, &line, &input).await?;
    let map = site.on_edge("configmaps", "moved");
    let before = map.get().await?;

    let mut migration = hook(job("migrate", "task:1"), "pre-install,pre-upgrade");
    migration["spec"]["suspend"] = true.into();
    ann_applies(&site, "", &[migration, moved]).await?;
    let jobs = format!("/apis/batch/v1/namespaces/{team}/jobs");
    site.bed.live(&jobs, "migrate").appears().await?;
    site.bed.exits(0, "delete old --timeout 2m", "").await?;
    site.on_edge("configmaps", "dropped").is_absent().await?;
    ensure!(map.get().await?["metadata"]["uid"] == before["metadata"]["uid"]);
    Ok(())
}
