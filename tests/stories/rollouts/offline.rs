//! Clusters that are offline or outside their maintenance window follow later.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, ensure};
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use crate::support::bed::{Bed, EDGE, Setup};
use crate::support::docs::{Shell, section};
use crate::support::live::LIMIT;
use crate::support::manifests::{claim, documents};
use crate::support::{Driver, Servers, Story, eventually};

pub(crate) fn stories() -> Vec<Story> {
    once![
        a_late_cluster_that_fails_goes_back_alone,
        a_window_holds_changes_until_it_opens_or_they_are_approved,
        a_deadline_that_passes_while_the_hub_is_suspended_starts_again,
        the_hub_counts_the_clusters_that_have_kept_data,
    ]
}

const PAGE: &str = "docs/offline-clusters.md";
const APPLY: &str = "apply web -f - --timeout 2m";

fn web(image: &str) -> String {
    let labels = json!({"app": "web"});
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels},
            "spec": {"containers": [{"name": "web", "image": image}]}}}})
    .to_string()
}

fn has(text: &str, expected: &str) -> Result<()> {
    ensure!(text.contains(expected), "no {expected:?} in {text}");
    Ok(())
}

/// Checks the image in the work of a cluster.
async fn work_has(bed: &Bed, cluster: &str, image: &str) -> Result<()> {
    let line = format!("get manifestworks -n {cluster} -o jsonpath={{..spec..image}}");
    has(&bed.kubectl(&line, "").await?, image)
}

/// Starts [`EDGE`] and the simulated cluster `shop`. The hub misses an agent within seconds.
async fn two_clusters(servers: &Servers, driver: Driver) -> Result<Bed> {
    let setup = Setup {
        hub_settings: "mqtt.away_after = '1s'",
        ..driver.into()
    };
    let mut bed = Bed::start(servers, setup).await?;
    bed.register("shop").await?;
    bed.start_agent("shop").await?;
    Ok(bed)
}

async fn a_late_cluster_that_fails_goes_back_alone(servers: Arc<Servers>) -> Result<()> {
    let mut bed = two_clusters(&servers, Driver::Kube).await?;
    let namespace = bed.cluster().namespace().await?;
    let first = format!("{APPLY} --wait --all-clusters --target-namespace {namespace}");
    bed.exits(0, &first, &web("web:1")).await?;

    bed.stop_agent(EDGE).await?;
    // With a short lease, the hub misses the agent soon. It could miss one that runs, too.
    let lease = |seconds: u32| {
        let patch = json!({"spec": {"leaseDurationSeconds": seconds}});
        format!("patch managedcluster edge --type merge -p {patch}")
    };
    bed.kubectl(&lease(1), "").await?;
    bed.hub()?
        .metric_is("muster_clusters", "offline", 1.0)
        .await?;
    bed.kubectl(&lease(10), "").await?;
    // Only the kubelet of `edge` cannot pull the second image.
    for image in ["web:2", "web:missing"] {
        let printed = bed
            .exits(0, &format!("{APPLY} --wait"), &web(image))
            .await?;
        has(&printed, "1 cluster will follow: edge (offline)")?;
    }
    bed.exits(3, "rollout status web --wait-for-all --timeout 1s", "")
        .await?;
    has(
        &bed.run("explain mwrs web", "").await?.stdout,
        "it will follow: offline",
    )?;
    bed.hub()?
        .metric_is("muster_mwrs_phase", "Ready", 1.0)
        .await?;
    let deferred = r#"set="default/web",state="deferred""#;
    bed.hub()?
        .metric_is("muster_mwrs_clusters", deferred, 1.0)
        .await?;
    bed.hub()?
        .metric_is("muster_cluster_agents", env!("CARGO_PKG_VERSION"), 2.0)
        .await?;

    bed.stop_hub().await?;
    bed.start_hub().await?;
    bed.start_agent(EDGE).await?;
    let all = "rollout status web --wait-for-all --timeout 2m";
    // The command ends at the failure, which may be before the hub has sent the cluster back.
    eventually(LIMIT, "the cluster to go back", || async {
        has(
            &bed.exits(3, all, "").await?,
            "rolled back in 1, first edge",
        )
    })
    .await?;
    let live = bed.live(
        &format!("/apis/apps/v1/namespaces/{namespace}/deployments"),
        "web",
    );
    eventually(LIMIT, "the image that it had", || async {
        has(&live.get().await?["spec"].to_string(), "web:1")
    })
    .await?;
    work_has(&bed, "shop", "web:missing").await?;

    bed.exits(0, "rollout retry web --failed", "").await?;
    bed.exits(0, &format!("{APPLY} --wait-for-all"), &web("web:3"))
        .await?;
    work_has(&bed, EDGE, "web:3").await?;
    bed.exits(0, "delete web --yes", "").await?;
    eventually(LIMIT, "the series of the set to end", || async {
        let (_, metrics) = bed.hub()?.get("/metrics").await?;
        ensure!(!metrics.contains("default/web"), "{metrics}");
        Ok(())
    })
    .await
}

async fn a_window_holds_changes_until_it_opens_or_they_are_approved(
    servers: Arc<Servers>,
) -> Result<()> {
    let mut bed = two_clusters(&servers, Driver::Grpc).await?;
    let namespace = bed.cluster().namespace().await?;
    let first = format!("{APPLY} --wait --all-clusters --target-namespace {namespace}");
    bed.exits(0, &first, &web("web:1")).await?;
    let in_hours = |hours| {
        (Timestamp::now() + SignedDuration::from_hours(hours))
            .strftime("%H:%M")
            .to_string()
    };
    let set_window = async |bed: &Bed, window: serde_json::Value| {
        let line = format!(
            "annotate managedcluster shop --overwrite muster.dev/maintenance-window={window}"
        );
        bed.kubectl(&line, "").await
    };
    let refused = set_window(
        &bed,
        json!({"start": "22:00", "end": "04:00", "timeZone": "Mars"}),
    )
    .await;
    has(
        &format!("{refused:?}"),
        "cluster shop: annotation muster.dev/maintenance-window: timeZone",
    )?;

    std::fs::write(bed.dir().join("web.yaml"), web("web:2"))?;
    let shell = Shell::new(bed.dir(), &servers.kubectl()?, bed.hub_file())?
        .with("shop-7", "shop")
        .with("start: \"22:00", &format!("start: \"{}", in_hours(6)))
        .with("end: \"04:00", &format!("end: \"{}", in_hours(7)));
    let example = section(PAGE, "Offline clusters and maintenance windows")?.lines();
    has(
        &shell.run(&example).await?,
        "will follow: shop (its maintenance window opens at",
    )?;
    work_has(&bed, "shop", "web:1").await?;
    bed.hub()?
        .metric_is("muster_cluster_maintenance_windows", "closed", 1.0)
        .await?;
    shell.run(&section(PAGE, "An urgent fix")?.lines()).await?;
    work_has(&bed, "shop", "web:2").await?;

    // The approval is for one change. With no cluster to try it, the next one waits.
    bed.stop_agent(EDGE).await?;
    bed.hub()?
        .metric_is("muster_clusters", "offline", 1.0)
        .await?;
    let printed = bed
        .exits(3, "apply web -f - --wait --timeout 2s", &web("web:3"))
        .await?;
    has(&printed, "2 clusters will follow")?;
    set_window(&bed, json!({"start": in_hours(-1), "end": in_hours(1)})).await?;
    bed.exits(0, "rollout status web --timeout 2m", "").await?;
    work_has(&bed, "shop", "web:3").await?;
    bed.start_agent(EDGE).await?;
    bed.exits(0, "rollout status web --wait-for-all --timeout 2m", "")
        .await?;
    work_has(&bed, EDGE, "web:3").await
}

async fn a_deadline_that_passes_while_the_hub_is_suspended_starts_again(
    servers: Arc<Servers>,
) -> Result<()> {
    let mut bed = Bed::start(&servers, Driver::Kube).await?;
    let namespace = bed.cluster().namespace().await?;
    let first = format!(
        "{APPLY} --wait --all-clusters --target-namespace {namespace} --offline-policy wait"
    );
    bed.exits(0, &first, &web("web:1")).await?;
    bed.stop_agent(EDGE).await?;
    let second = format!("{APPLY} --progress-deadline 45s");
    bed.exits(0, &second, &web("web:2")).await?;
    let progressing = "wait mwrs/web --for condition=Progressing --timeout 2m";
    bed.kubectl(progressing, "").await?;
    bed.hub()?.freeze(Duration::from_secs(47)).await?;
    bed.start_agent(EDGE).await?;
    bed.exits(0, "rollout status web --timeout 2m", "").await?;
    work_has(&bed, EDGE, "web:2").await
}

async fn the_hub_counts_the_clusters_that_have_kept_data(servers: Arc<Servers>) -> Result<()> {
    let bed = Bed::start(&servers, Driver::Kube).await?;
    let namespace = bed.cluster().namespace().await?;
    let apply = format!("{APPLY} --wait --all-clusters --target-namespace {namespace}");
    let objects = [claim("cache"), claim("data")];
    bed.exits(0, &apply, &documents(&objects)).await?;
    bed.exits(0, &apply, &documents(&objects[..1])).await?;
    bed.hub()?
        .metric_is("muster_mwrs_kept_clusters", "default/web", 1.0)
        .await
}
