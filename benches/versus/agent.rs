//! The agents: each work has a Deployment with feedback, and a ConfigMap.

use std::time::Duration;

use anyhow::{Context, Result};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::ConfigMap;
use muster_api::work::ManifestWork;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::mirror::{CUT_OFF, Mirror, create, latencies, latency, write_all};
use super::subject::{Program, Reading, requests};
use crate::support::fixtures;
use crate::support::rounds::percentile;
use crate::support::size::{lasting, sized};
use crate::tests_support::Cluster;
use crate::tests_support::works::{values, work_condition};

const WORKS: usize = sized(500, 20);
/// How many more works ask for a watch, and how many ConfigMaps drift.
const SOME: usize = 10;
const POLLED_CHANGES: usize = 20;
const WATCHED_CHANGES: usize = sized(200, 10);
const GAP: Duration = Duration::from_millis(100);
const IDLE: Duration = lasting(15_000, 1_000);

struct Site<'a> {
    server: &'a Cluster,
    works: Mirror,
    maps: Mirror,
}

fn version(object: &Value) -> Option<u64> {
    object["metadata"]["resourceVersion"].as_str()?.parse().ok()
}

impl Site<'_> {
    /// Creates works with this scrape type, and waits until all are available.
    async fn fill(&self, scrape: &str, count: usize) -> Result<()> {
        let namespace = scrape.to_lowercase();
        let write = async |index| {
            let name = format!("{namespace}-{index}");
            let mut map = fixtures::config_map(&name, &namespace);
            map["data"] = json!({"state": "wanted"});
            let id = json!({"group": "apps", "resource": "deployments", "namespace": namespace, "name": name});
            let spec = json!({"workload": {"manifests": [fixtures::small_deployment(&name, &namespace), map]},
                "manifestConfigs": [{"resourceIdentifier": id, "feedbackScrapeType": scrape,
                    "feedbackRules": [{"type": "WellKnownStatus"}]}]});
            let work = json!({"apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
                "metadata": {"namespace": "edge", "name": name}, "spec": spec});
            create(self.server, work).await
        };
        write_all(count, write).await?;
        let is_available =
            |it: &Value| work_condition(it, "Available").is_ok_and(|it| it["status"] == "True");
        for index in 0..count {
            self.works
                .shows(&format!("edge/{namespace}-{index}"), is_available)
                .await?;
        }
        Ok(())
    }

    /// Changes the status of a Deployment, and waits until its work shows that or a later one.
    async fn feedback(&self, namespace: &str, index: usize, replicas: usize) -> Result<()> {
        let path =
            format!("/apis/apps/v1/namespaces/{namespace}/deployments/{namespace}-{index}/status");
        let change = json!({"status": {"replicas": replicas, "readyReplicas": replicas, "availableReplicas": replicas}});
        self.server.rest().merge_patch(&path, &change).await?.ok()?;
        let shown = |it: &Value| {
            values(it, 0)[0]["fieldValue"]["integer"].as_u64() >= Some(replicas as u64)
        };
        self.works
            .shows(&format!("edge/{namespace}-{index}"), shown)
            .await
    }

    /// Returns the 99th percentile of the milliseconds that watched feedback takes.
    async fn watched(&self) -> Result<f64> {
        // The agent has opened its watch by then.
        sleep(Duration::from_secs(2)).await;
        let change = async |index: usize| self.feedback("watch", index % SOME, index + 1).await;
        let times = latencies(WATCHED_CHANGES, GAP, change).await?;
        Ok(percentile(&times, 0.99))
    }

    /// Edits one of `SOME` ConfigMaps, which include the first and the last. Returns the wait for its repair.
    async fn drift(&self, index: usize, state: &str) -> Result<impl Future<Output = Result<()>>> {
        let name = format!("poll-{}", index * (WORKS - 1) / (SOME - 1));
        let (path, change) = (
            format!("/api/v1/namespaces/poll/configmaps/{name}"),
            json!({"data": {"state": state}}),
        );
        let edited = self.server.rest().merge_patch(&path, &change).await?.ok()?;
        let edited = version(&edited).context("no resourceVersion")?;
        let is_repaired =
            move |it: &Value| version(it) > Some(edited) && it["data"]["state"] == "wanted";
        Ok(async move { self.maps.shows(&format!("poll/{name}"), is_repaired).await })
    }
}

pub(super) async fn measure(program: &Program, server: &Cluster) -> Result<Vec<Reading>> {
    for name in ["edge", "watch", "poll"] {
        create(
            server,
            json!({"kind": "Namespace", "metadata": {"name": name}}),
        )
        .await?;
    }
    let (works, maps) = (
        Mirror::of::<ManifestWork>(server, ""),
        Mirror::of::<ConfigMap>(server, ""),
    );
    let (site, mut all) = (
        Site {
            server,
            works,
            maps,
        },
        Vec::new(),
    );
    let mut add = |name: &str, value, unit| all.push((name.to_owned(), value, unit));
    let agent = program.agent(server, "edge")?;
    site.fill("Watch", SOME).await?;
    add("watched feedback alone, p99", site.watched().await?, "ms");

    let (before, began) = (requests(server).await?, Instant::now());
    site.fill("Poll", WORKS).await?;
    add(
        &format!("create {WORKS} works, until all are available"),
        began.elapsed().as_secs_f64(),
        "s",
    );
    add(
        "requests to the cluster to create them",
        requests(server).await? - before,
        "",
    );

    sleep(Duration::from_secs(2)).await;
    let drift = latency(SOME, GAP, async |index| {
        site.drift(index, "edited").await?.await
    });
    let feedback = async {
        sleep(GAP * 15).await;
        let polled = latency(POLLED_CHANGES, GAP * 5, async |index| {
            site.feedback("poll", index * WORKS / POLLED_CHANGES, 1)
                .await
        });
        let watched = async {
            // Between the polled changes.
            sleep(GAP).await;
            latency(SOME * 4, GAP * 5 / 2, async |index| {
                let replicas = WATCHED_CHANGES + index + 1;
                site.feedback("watch", index % SOME, replicas).await
            })
            .await
        };
        tokio::try_join!(polled, watched)
    };
    let (drift, (polled, watched)) = tokio::try_join!(drift, feedback)?;
    add("watched feedback beside them, p50", watched, "ms");
    add("polled feedback, p50", polled, "ms");
    add(
        &format!("drift repair after the creation, p50, cut off at {CUT_OFF:?}"),
        drift,
        "ms",
    );

    let (before, cpu) = (requests(server).await?, agent.cpu_millis()?);
    sleep(IDLE).await;
    add(
        &format!("CPU of the agent in {IDLE:?} without changes"),
        agent.cpu_millis()? - cpu,
        "ms",
    );
    add(
        "requests to the cluster in that time",
        requests(server).await? - before,
        "",
    );
    add("memory of the agent", agent.resident_mib()?, "MiB");

    agent.kill().await?;
    let repairs = try_join_all((0..SOME).map(|index| site.drift(index, "edited again"))).await?;
    let (before, began) = (requests(server).await?, Instant::now());
    let agent = program.agent(server, "edge")?;
    try_join_all(repairs).await?;
    add(
        "restart of the agent, until drift is repaired",
        began.elapsed().as_secs_f64(),
        "s",
    );
    sleep(IDLE / 5).await;
    add(
        "requests to the cluster for the restart",
        requests(server).await? - before,
        "",
    );
    agent.kill().await?;
    Ok(all)
}
