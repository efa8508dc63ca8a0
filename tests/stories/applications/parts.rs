//! An application of several works does what a small one does.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::fixture::{App, WAIT, idle_writes};
use crate::support::bed::EDGE;
use crate::support::journal::{JOURNAL_LABEL, Journal};
use crate::support::manifests::{
    annotated, bulk, claim, config_map, deployment, hook, job, secret, service,
};
use crate::support::proxy::Proxy;
use crate::support::{Servers, Story};

pub(super) fn stories() -> Vec<Story> {
    once![
        objects_keep_their_uids_if_they_move_while_the_cluster_is_unreachable,
        an_upgrade_runs_the_upgrade_hooks_whatever_their_part,
        a_hook_for_after_the_install_and_before_upgrades_waits_for_all_parts,
        a_dropped_object_that_someone_deletes_fails_no_rollout,
    ]
}

/// Returns the manifests with enough ConfigMaps for several works.
fn large(manifests: &[Value]) -> Vec<Value> {
    [manifests, &bulk("app", 3)].concat()
}

/// Like [`large`], and puts the manifests into the application's journal.
fn traced(app: &App, manifests: &[Value]) -> Vec<Value> {
    let mut manifests = manifests.to_vec();
    for manifest in &mut manifests {
        manifest["metadata"]["labels"][JOURNAL_LABEL] = app.namespace.clone().into();
    }
    large(&manifests)
}

async fn creations(journal: &Journal) -> Result<Vec<String>> {
    let entries = journal.read().await?.into_iter();
    Ok(entries.filter(|it| it.is_new).map(|it| it.name).collect())
}

async fn is_split(app: &App) -> Result<()> {
    app.works("be several", |all| all.len() > 1).await
}

async fn objects_keep_their_uids_if_they_move_while_the_cluster_is_unreachable(
    servers: Arc<Servers>,
) -> Result<()> {
    let mut app = App::start(&servers).await?;
    let file = app.bed.dir().join("edge.kubeconfig");
    app.bed.stop_agent(EDGE).await?;
    let proxy = Proxy::open(&file, &file).await?;
    app.bed.start_agent(EDGE).await?;
    let small = [claim("files"), service("db"), deployment("web", "web:1")];
    app.apply(WAIT, &small).await?;
    let mut before = Vec::new();
    for manifest in &small {
        before.push(app.live(manifest).get().await?["metadata"]["uid"].take());
    }

    proxy.close();
    let is_available = |work: &Value| {
        let mut conditions = work["status"]["conditions"]
            .as_array()
            .into_iter()
            .flatten();
        conditions.any(|it| it["type"] == "Available" && it["status"] == "True")
    };
    app.works("be unavailable", |all| !all.iter().any(is_available))
        .await?;
    app.apply("", &large(&small)).await?;
    let has_grown = |it: &Value| it["spec"].to_string().contains("app-bulk-");
    app.works("grow", |all| all.iter().any(has_grown)).await?;
    proxy.reopen();
    app.bed
        .exits(0, "rollout status app --timeout 3m", "")
        .await?;
    is_split(&app).await?;

    let mut replaced = Vec::new();
    for (manifest, uid) in small.iter().zip(before) {
        let live = app.live(manifest);
        if live
            .find()
            .await?
            .is_none_or(|it| it["metadata"]["uid"] != uid)
        {
            replaced.push(live.path().to_owned());
        }
    }
    ensure!(
        replaced.is_empty(),
        "these have lost their UIDs: {replaced:#?}"
    );
    Ok(())
}

async fn an_upgrade_runs_the_upgrade_hooks_whatever_their_part(
    servers: Arc<Servers>,
) -> Result<()> {
    let app = App::start(&servers).await?;
    let journal = Journal::of_label(&app.bed.cluster().client(), &app.namespace).await?;
    let login = |version: u32| secret("login", &format!("yellow-canary-{version}"));
    let release = |version: u32| {
        let task = |name, events| hook(job(name, &format!("task:{version}")), events);
        let manifests = [
            hook(login(version), "pre-install"),
            annotated(task("backup", "pre-upgrade"), "helm.sh/hook-weight", "-1"),
            task("migrate", "pre-upgrade"),
            task("seed", "post-install"),
            task("notify", "post-upgrade"),
            deployment("web", &format!("web:{version}")),
        ];
        traced(&app, &manifests)
    };
    // The first upgrade adds a work, and the second has the same works.
    let mut first = release(1);
    first.pop();
    app.apply(WAIT, &first).await?;
    is_split(&app).await?;
    let password = app.live(&login(1)).get().await?["data"].take();
    let mut findings = Vec::new();
    let mut past = 0;
    for (version, expected) in [
        (1, "seed"),
        (2, "backup migrate notify"),
        (3, "backup migrate notify"),
    ] {
        if version > 1 {
            app.apply(WAIT, &release(version)).await?;
        }
        let runs = creations(&journal).await?.split_off(past);
        past += runs.len();
        if runs.join(" ") != expected {
            findings.push(format!(
                "version {version} ran {runs:?}, and not {expected:?}"
            ));
        }
        if app.live(&login(1)).get().await?["data"] != password {
            findings.push(format!("version {version} has another password"));
        }
    }
    ensure!(findings.is_empty(), "{}", findings.join("\n"));
    Ok(())
}

async fn a_hook_for_after_the_install_and_before_upgrades_waits_for_all_parts(
    servers: Arc<Servers>,
) -> Result<()> {
    let app = App::start(&servers).await?;
    let journal = Journal::of_label(&app.bed.cluster().client(), &app.namespace).await?;
    let migrate = hook(job("migrate", "task:1"), "post-install,pre-upgrade");
    let mut manifests = vec![migrate, service("db")];
    app.apply(WAIT, &traced(&app, &manifests)).await?;
    is_split(&app).await?;
    manifests.push(service("cache"));
    app.apply(WAIT, &traced(&app, &manifests)).await?;
    let order = creations(&journal).await?;
    ensure!(
        order == ["db", "migrate", "migrate", "cache"],
        "created: {order:?}"
    );
    Ok(())
}

async fn a_dropped_object_that_someone_deletes_fails_no_rollout(
    servers: Arc<Servers>,
) -> Result<()> {
    let app = App::start(&servers).await?;
    let (old, web) = (config_map("old", "one"), deployment("web", "web:1"));
    app.apply(WAIT, &large(&[old.clone(), web.clone()])).await?;
    is_split(&app).await?;

    // The rollout lasts until the story lets the new pod get ready.
    app.apply("", &large(&[deployment("web", "unready:2")]))
        .await?;
    let namespace = format!("/api/v1/namespaces/{}", app.namespace);
    let is_new = |it: &&Value| it["status"]["containerStatuses"][0]["image"] == "unready:2";
    let name_in = |list: &Value| {
        let pod = list["items"].as_array()?.iter().find(is_new)?;
        Some(pod["metadata"]["name"].as_str()?.to_owned())
    };
    let pods = app.bed.live(&namespace, "pods");
    let list = pods
        .is("have a new pod", |it| name_in(it).is_some())
        .await?;
    app.live(&old).delete().await?;
    idle_writes(&app.bed, Duration::ZERO).await?;
    let pod = app
        .bed
        .live(pods.path(), &name_in(&list).unwrap_or_default());
    pod.set_status(json!({"conditions": [{"type": "Ready", "status": "True"}]}))
        .await?;

    app.bed
        .exits(0, "rollout status app --timeout 1m", "")
        .await?;
    app.live(&old).is_absent().await
}
