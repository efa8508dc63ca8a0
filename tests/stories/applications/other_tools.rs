//! What belongs to Helm stays with Helm, and the marks of Argo CD and Flux mean what they meant there.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::data::{APPLY, Site, uid};
use super::fixture::{App, WAIT, has};
use crate::support::manifests::{annotated, claim, config_map, documents, job, secret};
use crate::support::{Driver, Servers, Story};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_helm_release_with_the_name_of_the_set_is_not_taken_over,
        a_first_release_that_fails_gives_back_what_it_took_over,
        what_a_set_has_let_go_is_foreign_until_a_takeover,
        marks_against_pruning_hold_and_hooks_of_argo_cd_wait_for_their_event,
    ]
}

const DELETE: &str = "delete SET --yes --timeout 2m";

fn of_release(object: Value, name: &str, namespace: &str) -> Value {
    let named = annotated(object, "meta.helm.sh/release-name", name);
    annotated(named, "meta.helm.sh/release-namespace", namespace)
}

async fn a_helm_release_with_the_name_of_the_set_is_not_taken_over(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let elsewhere = site.bed.cluster().namespace().await?;
    let (own, mut foreign) = (config_map("own", "a"), config_map("foreign", "a"));
    foreign["metadata"]["namespace"] = json!(elsewhere);
    let path = format!("/api/v1/namespaces/{elsewhere}/configmaps");
    let (ours, theirs) = (
        site.live("configmaps", "own"),
        site.bed.live(&path, "foreign"),
    );
    for (live, object, namespace) in [(&ours, &own, &site.name), (&theirs, &foreign, &elsewhere)] {
        let object = of_release(object.clone(), &site.name, namespace);
        live.create_as("helm", &object).await?;
    }
    site.exits(0, APPLY, &documents(&[own, foreign])).await?;
    site.exits(0, DELETE, "").await?;
    uid(&ours).await?;
    uid(&theirs).await.map(drop)
}

async fn a_first_release_that_fails_gives_back_what_it_took_over(
    servers: Arc<Servers>,
) -> Result<()> {
    let app = App::start(&servers).await?;
    let data = annotated(claim("data"), "muster.dev/health", "ignore");
    let history = secret("sh.helm.release.v1.app.v1", "history");
    let mut installed = Vec::new();
    for object in [&config_map("app", "old"), &data, &history] {
        let live = app.live(object);
        let object = of_release(object.clone(), "app", &app.namespace);
        let created = live.create_as("helm", &object).await?;
        installed.push((live, created["metadata"]["uid"].clone()));
    }
    let good = [config_map("app", "new"), data];
    let map = app.live(&good[0]);
    let mut refused = config_map("refused", "a");
    refused["data"] = json!({"not a key": "a"});
    let bad = documents(&[good[0].clone(), good[1].clone(), refused]);
    let flags = format!("--take-over --progress-deadline 15s {WAIT}");
    let target = format!("--all-clusters --target-namespace {}", app.namespace);
    let line = format!("apply app -f - {target} {flags}");
    let printed = app.bed.exits(3, &line, &bad).await?;
    has(&printed, &["the takeover is undone in 1 of 1 clusters"])?;
    map.has_data(json!({"text": "old"})).await?;

    app.bed.exits(0, "rollout retry app", "").await?;
    map.has_data(json!({"text": "new"})).await?;
    let status = "rollout status app --timeout 2m";
    app.bed.exits(3, status, "").await?;
    map.has_data(json!({"text": "old"})).await?;

    app.apply(&format!("--take-over --progress-deadline 2m {WAIT}"), &good)
        .await?;
    map.has_data(json!({"text": "new"})).await?;
    for (live, before) in &installed {
        ensure!(uid(live).await? == *before);
    }
    Ok(())
}

async fn what_a_set_has_let_go_is_foreign_until_a_takeover(servers: Arc<Servers>) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let input = documents(&[config_map("app", "a")]);
    site.exits(0, APPLY, &input).await?;
    site.exits(0, "delete SET --orphan --timeout 2m", "")
        .await?;
    let map = site.live("configmaps", "app");
    let before = map
        .merge(of_release(json!({}), &site.name, &site.name))
        .await?;

    let stray = format!("{APPLY} --all-clusters --target-namespace SET");
    site.exits(0, &stray, &input).await?;
    site.exits(0, DELETE, "").await?;
    ensure!(uid(&map).await? == before["metadata"]["uid"]);
    ensure!(map.get().await?["data"] == before["data"]);

    site.exits(0, &format!("{stray} --take-over"), &input)
        .await?;
    site.exits(0, DELETE, "").await?;
    map.is_absent().await
}

async fn marks_against_pruning_hold_and_hooks_of_argo_cd_wait_for_their_event(
    servers: Arc<Servers>,
) -> Result<()> {
    let site = Site::start(&servers, Driver::Kube).await?;
    let hook = |name, phase| annotated(job(name, "task:1"), "argocd.argoproj.io/hook", phase);
    let options = |object, text| annotated(object, "argocd.argoproj.io/sync-options", text);
    let mut by_label = config_map("flux", "a");
    by_label["metadata"]["labels"] = json!({"kustomize.toolkit.fluxcd.io/prune": "disabled"});
    let mut objects = vec![
        options(config_map("prune", "a"), "Validate=false, Prune=false"),
        options(config_map("delete", "a"), "Delete=false"),
        by_label,
        options(config_map("plain", "a"), "PruneLast=true"),
        options(hook("migrate", "PreSync"), "Prune=false"),
        hook("clean", "PostDelete"),
        hook("alarm", "SyncFail"),
        hook("skipped", "Skip"),
    ];
    let printed = site.exits(0, APPLY, &documents(&objects)).await?;
    has(&printed, &["Job alarm (SyncFail)", "Job skipped (Skip)"])?;
    let jobs = format!("/apis/batch/v1/namespaces/{}/jobs", site.name);
    let first_run = uid(&site.bed.live(&jobs, "migrate")).await?;
    for name in ["clean", "alarm", "skipped"] {
        site.bed.live(&jobs, name).is_absent().await?;
    }

    objects.drain(..4);
    objects.push(config_map("app", "a"));
    site.exits(0, APPLY, &documents(&objects)).await?;
    ensure!(uid(&site.bed.live(&jobs, "migrate")).await? != first_run);
    site.live("configmaps", "plain").disappears().await?;
    site.exits(0, DELETE, "").await?;
    ensure!(
        site.bed.creations(&jobs)? == 3,
        "two migrations and a cleanup"
    );
    for name in ["prune", "delete", "flux"] {
        uid(&site.live("configmaps", name)).await?;
    }
    Ok(())
}
