//! Deletions that must not happen, although the manifest has left.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::fixture::{App, WAIT, idle_writes};
use crate::support::bed::EDGE;
use crate::support::manifests::{annotated, config_map, deployment};
use crate::support::{Servers, Story, pods};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_keep_annotation_counts_before_it_reaches_the_object,
        a_hotfix_during_a_freeze_starts_no_pruning,
    ]
}

fn any_has(works: &[Value], field: &str, text: &str) -> bool {
    works.iter().any(|it| it[field].to_string().contains(text))
}

async fn a_keep_annotation_counts_before_it_reaches_the_object(
    servers: Arc<Servers>,
) -> Result<()> {
    let mut app = App::start(&servers).await?;
    let [kept, other] = ["kept", "other"].map(|it| config_map(it, "one"));
    app.apply(WAIT, &[kept.clone(), other.clone()]).await?;
    let before = app.live(&kept).get().await?;

    app.bed.stop_agent(EDGE).await?;
    let marked = annotated(kept.clone(), "muster.dev/keep", "true");
    app.apply("", &[marked, other.clone()]).await?;
    app.works("have the annotation", |it| {
        any_has(it, "spec", "muster.dev/keep")
    })
    .await?;
    app.bed.exits(0, "delete app --wait=false", "").await?;
    let is_going = |it: &Value| it["metadata"]["deletionTimestamp"].is_string();
    app.works("be deleted", |all| all.iter().all(is_going))
        .await?;
    app.bed.start_agent(EDGE).await?;

    app.works("go", <[Value]>::is_empty).await?;
    app.live(&other).disappears().await?;
    let after = app.live(&kept).get().await?;
    ensure!(after["metadata"]["uid"] == before["metadata"]["uid"]);
    ensure!(after["metadata"]["ownerReferences"].is_null(), "{after}");
    Ok(())
}

async fn a_hotfix_during_a_freeze_starts_no_pruning(servers: Arc<Servers>) -> Result<()> {
    let app = App::start(&servers).await?;
    let (old, web) = (config_map("old", "one"), deployment("web", "web:1"));
    let flags = format!("--on-failure wait {WAIT}");
    app.apply(&flags, &[old.clone(), web.clone()]).await?;
    app.apply("", &[deployment("web", "missing:2")]).await?;
    app.works("defer pruning", |it| {
        any_has(it, "status", "PruningDeferred")
    })
    .await?;
    app.bed.exits(0, "rollout freeze app --for 1h", "").await?;
    app.works("be frozen", |it| any_has(it, "status", "\"Drifted\""))
        .await?;

    let hotfix = json!({"spec": web["spec"]});
    app.live(&web).merge(hotfix).await?;
    pods::settled(&app.bed.cluster().rest(), Some(&app.namespace)).await?;
    // Nothing reports that the agent has decided against it.
    idle_writes(&app.bed, Duration::from_secs(3)).await?;
    app.live(&old).get().await?;

    app.apply("", &[deployment("web", "web:3")]).await?;
    app.bed.exits(0, "rollout unfreeze app", "").await?;
    app.live(&old).disappears().await
}
