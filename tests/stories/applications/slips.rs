//! A slip with a command can be undone, or is refused.

use std::sync::Arc;

use anyhow::{Result, ensure};

use super::fixture::has;
use crate::support::bed::{Bed, EDGE};
use crate::support::live::LIMIT;
use crate::support::manifests::{config_map, documents};
use crate::support::{Driver, Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    once![
        undo_restores_the_namespace_and_leaves_the_options,
        an_offline_agent_is_not_detached_until_it_has_confirmed,
        a_renamed_set_keeps_its_objects_until_the_new_name_has_arrived,
        an_object_that_moves_to_another_set_outlasts_the_way_there,
    ]
}

const MAP: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: app}}";
const APPLY: &str = "apply web -f - --wait --timeout 2m";

async fn undo_restores_the_namespace_and_leaves_the_options(servers: Arc<Servers>) -> Result<()> {
    let bed = Bed::start(&servers, Driver::Kube).await?;
    let right = bed.cluster().namespace().await?;
    let first = format!("{APPLY} -l name={EDGE} --target-namespace {right}");
    bed.exits(0, &first, MAP).await?;
    let field = async |path: &str| {
        bed.kubectl(&format!("get mwrs web -o jsonpath={{.spec.{path}}}"), "")
            .await
    };
    let before = field("manifestWorkTemplate").await?;

    let map = bed.live(&format!("/api/v1/namespaces/{right}/configmaps"), "app");
    let uid = map.get().await?["metadata"]["uid"].take();
    bed.exits(0, "apply web -f - -l name=typo", MAP).await?;
    eventually(LIMIT, "the removal to wait", || async {
        has(&bed.exits(3, "status", "").await?, &["once it is approved"])
    })
    .await?;
    has(
        &bed.exits(1, "rollout undo web", "").await?,
        &["abort --removal"],
    )?;
    bed.exits(0, "apply web -f - -l name=second-typo", MAP)
        .await?;
    bed.exits(0, "rollout abort web --removal", "").await?;
    has(&bed.exits(0, "rollout status web", "").await?, &["1 of 1"])?;
    has(
        &bed.exits(1, "rollout abort web --removal", "").await?,
        &["no removal"],
    )?;
    has(&bed.exits(0, &first, MAP).await?, &["unchanged"])?;

    // A later removal by a label has no former selection to return to.
    bed.exits(0, "apply web -f - -l name=typo", MAP).await?;
    bed.exits(0, &first, MAP).await?;
    eventually(LIMIT, "the former selection to be forgotten", || async {
        ensure!(
            !bed.kubectl("get mwrs web -o json", "")
                .await?
                .contains("former-placements")
        );
        Ok(())
    })
    .await?;
    let label = format!("label --overwrite managedcluster {EDGE} name");
    bed.kubectl(&format!("{label}=other"), "").await?;
    eventually(LIMIT, "the removal to wait", || async {
        has(
            &bed.exits(1, "rollout abort web --removal", "").await?,
            &["restore the labels"],
        )
    })
    .await?;
    bed.kubectl(&format!("{label}={EDGE}"), "").await?;
    bed.exits(0, &first, MAP).await?;
    ensure!(map.get().await?["metadata"]["uid"] == uid);

    let wrong = bed.cluster().namespace().await?;
    let flags = "--all-clusters --on-failure wait --max-failures 1";
    bed.exits(
        0,
        &format!("{APPLY} {flags} --target-namespace {wrong}"),
        MAP,
    )
    .await?;
    let options = field("placementRefs").await?;
    bed.exits(0, "rollout undo web", "").await?;
    bed.exits(0, APPLY, MAP).await?;
    ensure!(
        field("manifestWorkTemplate").await? == before && field("placementRefs").await? == options
    );
    map.appears().await?;

    let other = MAP.replace("app", "other");
    let line =
        format!("apply shop -f - --all-clusters --target-namespace {right} --depends-on web");
    bed.exits(0, &line, &other).await?;
    has(
        &bed.exits(1, "delete web", "").await?,
        &["dependsOn of shop"],
    )?;
    bed.exits(0, "delete shop", "").await?;
    bed.exits(0, "delete web", "").await.map(drop)
}

async fn an_offline_agent_is_not_detached_until_it_has_confirmed(
    servers: Arc<Servers>,
) -> Result<()> {
    let mut bed = Bed::start(&servers, Driver::Grpc).await?;
    let namespace = bed.cluster().namespace().await?;
    let flags = format!("--all-clusters --protect-data=false --target-namespace {namespace}");
    bed.exits(0, &format!("{APPLY} {flags}"), MAP).await?;
    let map = bed.live(&format!("/api/v1/namespaces/{namespace}/configmaps"), "app");
    let uid = map.get().await?["metadata"]["uid"].take();
    bed.stop_agent(EDGE).await?;
    let printed = bed
        .exits(3, "detach edge --orphan --timeout 2s", "")
        .await?;
    has(
        &printed,
        &["paused and not detached", "for edge to confirm"],
    )?;
    bed.start_agent(EDGE).await?;
    bed.exits(0, "detach edge --orphan --timeout 2m", "")
        .await?;
    let left = map.get().await?["metadata"].take();
    ensure!(
        left["uid"] == uid && left["ownerReferences"].is_null(),
        "{left}"
    );
    Ok(())
}

async fn a_renamed_set_keeps_its_objects_until_the_new_name_has_arrived(
    servers: Arc<Servers>,
) -> Result<()> {
    let bed = Bed::start(&servers, Driver::Kube).await?;
    let namespace = bed.cluster().namespace().await?;
    let flags = format!("--all-clusters --target-namespace {namespace}");
    bed.exits(0, &format!("{APPLY} {flags}"), MAP).await?;
    let map = bed.live(&format!("/api/v1/namespaces/{namespace}/configmaps"), "app");
    let uid = map.get().await?["metadata"]["uid"].take();

    let late = format!("apply shop -f - {flags} --depends-on later");
    bed.exits(0, &late, MAP).await?;
    bed.exits(0, "delete web --wait=false", "").await?;
    eventually(LIMIT, "the removal to wait", || async {
        let message = bed.kubectl("get mwrs web -o jsonpath={.status.message}", "");
        has(&message.await?, &["waits for set default/shop", "/app"])
    })
    .await?;
    let now = "apply shop -f - --depends-on= --wait --timeout 2m";
    bed.exits(0, now, MAP).await?;
    eventually(LIMIT, "the former name to go", || async {
        let names = bed.kubectl("get mwrs,manifestworks -A -o name", "").await?;
        ensure!(!names.contains("/web"), "{names}");
        Ok(())
    })
    .await?;
    ensure!(map.get().await?["metadata"]["uid"] == uid);
    bed.exits(0, "delete shop --timeout 2m", "").await?;
    map.disappears().await
}

async fn an_object_that_moves_to_another_set_outlasts_the_way_there(
    servers: Arc<Servers>,
) -> Result<()> {
    let bed = Bed::start(&servers, Driver::Grpc).await?;
    let namespace = bed.cluster().namespace().await?;
    let flags = format!("--all-clusters --target-namespace {namespace}");
    let maps = ["app", "dropped", "staying"].map(|it| config_map(it, "a"));
    let (all, moved, staying) = (documents(&maps), maps[0].to_string(), maps[2].to_string());
    bed.exits(0, &format!("{APPLY} {flags}"), &all).await?;
    let maps = format!("/api/v1/namespaces/{namespace}/configmaps");
    let map = bed.live(&maps, "app");
    let uid = map.get().await?["metadata"]["uid"].take();

    let late = format!("apply shop -f - {flags} --depends-on later");
    bed.exits(0, &late, &moved).await?;
    bed.exits(0, APPLY, &staying).await?;
    bed.live(&maps, "dropped").disappears().await?;
    has(
        &bed.exits(0, "kept web -o wide", "").await?,
        &["set default/shop wants it"],
    )?;
    let now = "apply shop -f - --depends-on= --wait --timeout 2m";
    bed.exits(0, now, &moved).await?;
    ensure!(map.get().await?["metadata"]["uid"] == uid);
    bed.exits(0, "delete shop --timeout 2m", "").await?;
    map.disappears().await
}
