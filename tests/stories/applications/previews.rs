//! Deletions are shown and confirmed beforehand, and bad input writes nothing.

use std::process::Stdio;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::fixture::{has, on_terminal, shop};
use crate::stories::rollouts::rollout::{placement, set};
use crate::support::bed::{Bed, EDGE, Setup};
use crate::support::live::LIMIT;
use crate::support::muster::PROGRAM;
use crate::support::{Driver, Servers, Story, eventually, unique_name};

pub(super) fn stories() -> Vec<Story> {
    let mut stories = on_each_bed![
        orphaned_objects_outlive_their_set,
        a_narrower_placement_shows_its_deletions,
    ];
    stories.extend(once![
        the_parts_of_a_set_have_one_diff,
        a_terminal_is_asked_before_data_is_deleted,
        bad_input_writes_nothing,
        no_reader_sees_a_dry_run,
    ]);
    stories
}

const MAP: &str = "{apiVersion: v1, kind: ConfigMap, metadata: {name: app}}";
const CLAIM: &str = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, \
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";

/// Applies a ConfigMap and a claim to a new namespace, and returns its name.
async fn install(bed: &Bed) -> Result<String> {
    let name = unique_name("data");
    let volume = json!({"metadata": {"name": name}, "spec": {"hostPath": {"path": "/data"},
        "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
        "claimRef": {"namespace": name, "name": "data"}}});
    let bound = bed.live("/api/v1/persistentvolumes", &name);
    bound.create(&volume).await?;
    let line =
        format!("apply web -f - --all-clusters --target-namespace {name} --wait --timeout 2m");
    bed.exits(0, &line, &format!("{MAP}\n---\n{CLAIM}")).await?;
    Ok(name)
}

async fn the_parts_of_a_set_have_one_diff(servers: Arc<Servers>) -> Result<()> {
    let bed = Bed::start(&servers, Driver::Grpc).await?;
    let name = &unique_name("shop");
    let (small, large) = (
        shop(name, "v1", "web:1", 0),
        shop(name, "v1", "web:1", 300_000),
    );
    let flags = format!("shop -f - --all-clusters --target-namespace {name}");
    let printed = bed
        .exits(0, &format!("apply {flags} --dry-run"), &large)
        .await?;
    has(
        &printed,
        &[
            "(edge):",
            &format!("Basket.{name}.example.com {name}/first: create"),
        ],
    )?;
    ensure!(
        bed.kubectl("get mwrs,placements,controllerrevisions -o name", "")
            .await?
            .is_empty()
    );

    bed.exits(0, &format!("apply {flags} --wait --timeout 4m"), &small)
        .await?;
    has(
        &bed.exits(0, "diff shop -f -", &small).await?,
        &["no changes"],
    )?;
    let printed = bed.exits(1, "diff shop -f -", &large).await?;
    let changed: Vec<_> = printed
        .lines()
        .take_while(|it| !it.starts_with("rollout"))
        .filter(|it| it.starts_with("  ") && !it.starts_with("   "))
        .collect();
    let crds = ["baskets", "tills"];
    let kind = "CustomResourceDefinition.apiextensions.k8s.io";
    let crds = crds.map(|it| format!("  {kind} {it}.{name}.example.com: update"));
    // The revision runs the hooks again.
    let hooks = ["announce: create", "migrate: delete and create"];
    let hooks = hooks.map(|it| format!("  Job.batch {name}/{it}"));
    ensure!(changed == [crds, hooks].concat(), "{printed}");
    let printed = bed
        .exits(1, "diff shop -f -", &shop(name, "v2", "web:1", 0))
        .await?;
    has(
        &printed,
        &[
            "rules-v1: delete",
            "rules-v2: create",
            "migrate: delete and create",
        ],
    )?;

    let mut closed = Command::new(PROGRAM)
        .args([
            "diff",
            "shop",
            "-l",
            "name=other",
            "-f",
            "-",
            "--kubeconfig",
        ])
        .arg(bed.hub_file())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    drop(closed.stdout.take());
    closed
        .stdin
        .take()
        .context("no stdin")?
        .write_all(small.as_bytes())
        .await?;
    let ended = closed.wait_with_output().await?;
    ensure!(
        ended.status.code() == Some(1) && !String::from_utf8_lossy(&ended.stderr).contains("pipe"),
        "{ended:?}"
    );
    Ok(())
}

async fn a_narrower_placement_shows_its_deletions(
    servers: Arc<Servers>,
    setup: Setup<'static>,
) -> Result<()> {
    let bed = Bed::start(&servers, setup).await?;
    let name = install(&bed).await?;
    let deletions = [
        "in 1 cluster (edge):",
        &format!("Namespace {name}: delete"),
        &format!("PersistentVolumeClaim {name}/data: delete"),
    ];
    has(
        &bed.exits(1, "diff web -f - -l name=other --yes", MAP)
            .await?,
        &deletions,
    )?;
    let printed = bed.exits(0, "delete web --dry-run --yes", "").await?;
    has(&printed, &deletions)?;
    let kept = format!("PersistentVolumeClaim {name}/data: keep, because it holds data");
    has(&bed.exits(0, "delete web --dry-run", "").await?, &[&kept])?;

    let mut narrow = placement();
    narrow["spec"] = json!({"predicates": [{"requiredClusterSelector":
        {"labelSelector": {"matchLabels": {"name": "other"}}}}]});
    narrow["metadata"]["name"] = "web".into();
    let mut set = set(&json!([]));
    set["spec"]["placementRefs"][0]["name"] = "web".into();
    has(
        &bed.exits(1, "diff mwrs web -f -", &format!("{narrow}{set}"))
            .await?,
        &[deletions[0], &kept],
    )?;
    has(
        &bed.exits(2, "diff mwrs web -f -", MAP).await?,
        &["stdin: mwrs default/web is not in it"],
    )
}

async fn a_terminal_is_asked_before_data_is_deleted(servers: Arc<Servers>) -> Result<()> {
    const QUESTION: &str = "Delete this data? [y/N]";
    let bed = Bed::start(&servers, Driver::Kube).await?;
    let name = install(&bed).await?;
    let claim = bed.live(
        &format!("/api/v1/namespaces/{name}/persistentvolumeclaims"),
        "data",
    );
    let apply =
        |manifests: &str, flags| format!("echo '{manifests}' | $MUSTER apply web -f - {flags}");
    for line in [&*apply(MAP, ""), "$MUSTER delete web"] {
        let (code, printed) = on_terminal(&bed, line, "\n").await?;
        has(
            &printed,
            &["/data: delete", QUESTION, "nothing was changed"],
        )?;
        ensure!(code == Some(1), "{printed}");
    }
    ensure!(
        bed.kubectl("get mwrs web -o jsonpath={.metadata.generation}", "")
            .await?
            == "1"
    );

    // A ConfigMap is not data.
    for line in [apply(CLAIM, "--wait"), apply(MAP, "--yes --wait")] {
        ensure!(claim.get().await?["metadata"]["deletionTimestamp"].is_null());
        let (code, printed) = on_terminal(&bed, &line, "\n").await?;
        ensure!(code == Some(0) && !printed.contains(QUESTION), "{printed}");
    }
    claim.disappears().await?;
    // Nor is an empty Namespace.
    let (code, printed) = on_terminal(&bed, "$MUSTER delete web", "\n").await?;
    ensure!(code == Some(0) && !printed.contains(QUESTION), "{printed}");
    bed.live("/api/v1/namespaces", &name).is_absent().await
}

async fn orphaned_objects_outlive_their_set(
    servers: Arc<Servers>,
    setup: Setup<'static>,
) -> Result<()> {
    let mut bed = Bed::start(&servers, setup).await?;
    let name = install(&bed).await?;
    bed.stop_agent(EDGE).await?;
    let printed = bed.exits(3, "delete web --orphan --timeout 1s", "").await?;
    has(&printed, &["paused and not deleted"])?;
    let printed = bed.exits(0, "apply web -f - --yes", MAP).await?;
    has(&printed, &["nothing is deleted", "deleteOption"])?;
    bed.start_agent(EDGE).await?;
    bed.exits(0, "delete web --orphan --timeout 2m", "").await?;
    ensure!(
        bed.kubectl("get mwrs,manifestworks -A -o name", "")
            .await?
            .is_empty()
    );
    for object in ["", "/configmaps/app", "/persistentvolumeclaims/data"] {
        let live = bed
            .live("/api/v1/namespaces", &format!("{name}{object}"))
            .get()
            .await?;
        let metadata = &live["metadata"];
        let is_free = metadata["ownerReferences"].is_null();
        ensure!(is_free && metadata["deletionTimestamp"].is_null(), "{live}");
    }
    Ok(())
}

async fn no_reader_sees_a_dry_run(servers: Arc<Servers>) -> Result<()> {
    let mut bed = Bed::start(&servers, Driver::Kube).await?;
    bed.exits(0, "apply web -f - --all-clusters --wait", MAP)
        .await?;
    bed.stop_agent(EDGE).await?;
    let mut diff = Command::new(PROGRAM)
        .args(["diff", "web", "--timeout", "10m", "--kubeconfig"])
        .arg(bed.hub_file())
        .kill_on_drop(true)
        .spawn()?;
    eventually(LIMIT, "the dry run", || async {
        let carriers = "get manifestworks -A -l muster.dev/query -o name";
        has(&bed.kubectl(carriers, "").await?, &["muster-diff-"])
    })
    .await?;
    diff.kill().await?;
    let dir = tempfile::tempdir()?;
    let backup = dir.path().join("backup");
    bed.exits(0, &format!("store export --plain {}", backup.display()), "")
        .await?;
    for seen in [
        bed.exits(0, "get works", "").await?,
        std::fs::read_to_string(backup)?,
    ] {
        ensure!(
            seen.contains("web-") && !seen.contains("muster-diff-"),
            "{seen}"
        );
    }
    Ok(())
}

async fn bad_input_writes_nothing(servers: Arc<Servers>) -> Result<()> {
    let bed = Bed::start(&servers, Driver::Kube).await?;
    let twice = format!("{MAP}\n---\n{}", MAP.replace("kind", "data: {a: b}, kind"));
    let broken = format!("{MAP}\n---\nkind: [");
    for (code, flags, input, expected) in [
        (2, "--all-clusters", "", "stdin: no objects found"),
        (2, "--all-clusters", &*broken, "stdin:3: "),
        (
            2,
            "--all-clusters",
            &*twice,
            "stdin:3: ConfigMap app: the same object is at stdin:1",
        ),
        (2, "", MAP, "a new set needs --placement"),
        (1, "--placement staging", MAP, "placement staging not found"),
        (
            1,
            "--all-clusters -n elsewhere",
            MAP,
            "\"elsewhere\" not found",
        ),
    ] {
        has(
            &bed.exits(code, &format!("apply web -f - {flags}"), input)
                .await?,
            &[expected],
        )?;
    }
    has(
        &bed.exits(1, "delete web", "").await?,
        &["mwrs default/web not found"],
    )?;
    ensure!(
        bed.kubectl("get mwrs,placements -A -o name", "")
            .await?
            .is_empty()
    );
    Ok(())
}
