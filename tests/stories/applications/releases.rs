//! What the commands tell the agents about a release: kept values, an undo, and skipped hooks.

use std::sync::Arc;

use anyhow::{Result, ensure};

use super::fixture::has;
use crate::support::bed::{Bed, EDGE};
use crate::support::live::LIMIT;
use crate::support::{Driver, Servers, Story, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![
        kept_values_are_no_release_and_an_undo_marks_its_works,
        the_values_that_are_kept_after_a_rollback_are_those_that_run,
        no_hooks_reaches_a_deletion_that_waits,
    ]
}

const APPLY: &str = "apply web -f - --all-clusters --wait --timeout 2m";

async fn work_annotations(bed: &Bed) -> Result<String> {
    let line =
        "get manifestworks -A -l !muster.dev/query -o jsonpath={.items[*].metadata.annotations}";
    bed.kubectl(line, "").await
}

async fn kept_values_are_no_release_and_an_undo_marks_its_works(
    servers: Arc<Servers>,
) -> Result<()> {
    let bed = Bed::start(&servers, Driver::Kube).await?;
    let name = unique_name("db");
    let apply = async |flags: &str, password: &str| {
        let secret = format!(
            "{{apiVersion: v1, kind: Secret, metadata: {{name: {name}}}, \
             stringData: {{user: a, password: {password}}}}}"
        );
        bed.exits(0, format!("{APPLY} {flags}").trim_end(), &secret)
            .await
    };
    apply("", "hunter1").await?;
    let printed = apply("", "hunter2").await?;
    has(
        &printed,
        &[&format!("{name} gets new values for password;")],
    )?;
    ensure!(!printed.contains("hunter"), "{printed}");
    apply(&format!("--keep-values {name}"), "hunter3").await?;
    let printed = apply("", "hunter4").await?;
    ensure!(
        printed.contains("unchanged") && !printed.contains("new values"),
        "{printed}"
    );
    let live = bed
        .live("/api/v1/namespaces/default/secrets", &name)
        .get()
        .await?;
    ensure!(live["data"]["password"] == "aHVudGVyMg==", "{live}");

    // The second undo returns to a newer revision, which is an upgrade.
    for (flag, mark) in [
        ("", "muster.dev/rollback"),
        (" --to-revision 3", "muster.dev/hook-event"),
    ] {
        bed.exits(0, &format!("rollout undo web{flag}"), "").await?;
        bed.exits(0, "rollout status web --timeout 2m", "").await?;
        has(&work_annotations(&bed).await?, &["muster.dev/undo", mark])?;
    }
    has(
        &apply("--keep-values=", "hunter5").await?,
        &["gets new values"],
    )?;
    let annotations = work_annotations(&bed).await?;
    ensure!(!annotations.contains("muster.dev/undo"), "{annotations}");
    Ok(())
}

async fn the_values_that_are_kept_after_a_rollback_are_those_that_run(
    servers: Arc<Servers>,
) -> Result<()> {
    let bed = Bed::start(&servers, Driver::Kube).await?;
    let namespace = bed.cluster().namespace().await?;
    let apply = format!("{APPLY} --target-namespace {namespace}");
    let secret = |password: &str| {
        format!(
            "{{apiVersion: v1, kind: Secret, metadata: {{name: db}}, stringData: {{password: {password}}}}}"
        )
    };
    let invalid =
        "\n---\n{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {ports: [{port: 0}]}}";
    bed.exits(0, &apply, &secret("good")).await?;
    has(
        &bed.exits(3, &apply, &(secret("bad") + invalid)).await?,
        &["rolled back"],
    )?;
    bed.exits(0, &format!("{apply} --keep-values db"), &secret("third"))
        .await?;
    let sent = bed
        .kubectl(
            "get manifestworks -n edge -l !muster.dev/query -o jsonpath={..data.password}",
            "",
        )
        .await?;
    ensure!(sent.trim() == "Z29vZA==", "{sent}");
    Ok(())
}

async fn no_hooks_reaches_a_deletion_that_waits(servers: Arc<Servers>) -> Result<()> {
    let mut bed = Bed::start(&servers, Driver::Grpc).await?;
    let name = unique_name("app");
    let input = format!(
        "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}}}}}\n---\n\
         {{apiVersion: v1, kind: ConfigMap, metadata: {{name: {name}-hook, \
         annotations: {{helm.sh/hook: pre-delete}}}}}}"
    );
    bed.exits(0, APPLY, &input).await?;
    let hook = format!("ConfigMap default/{name}-hook: run as a pre-delete hook");
    has(&bed.exits(0, "delete web --dry-run", "").await?, &[&hook])?;
    let printed = bed.exits(0, "delete web --dry-run --no-hooks", "").await?;
    ensure!(!printed.contains(&hook), "{printed}");

    bed.stop_agent(EDGE).await?;
    eventually(LIMIT, "the reason for the wait", || async {
        let printed = bed.exits(3, "delete web --timeout 1s", "").await?;
        has(&printed, &["deletion waits for 1 ManifestWork"])
    })
    .await?;
    ensure!(!work_annotations(&bed).await?.contains("no-hooks"));
    bed.exits(0, "delete web --no-hooks --wait=false", "")
        .await?;
    eventually(LIMIT, "the annotation", || async {
        has(
            &work_annotations(&bed).await?,
            &[r#""muster.dev/no-hooks":"true""#],
        )
    })
    .await?;
    bed.start_agent(EDGE).await?;
    bed.live("/api/v1/namespaces/default/configmaps", &name)
        .disappears()
        .await
}
