//! How soon a failing rollout stops and is back, and how long a diff takes.
//!
//! The hub, the agents and their clusters are in this process. The clusters have no controllers, so a
//! Deployment is progressing until the bench writes its failure. `muster diff` is the program.

use std::time::Duration;

use anyhow::{Result, ensure};
use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{Patch, PatchParams};
use kube::runtime::wait::await_condition;
use kube::{Api, Client};
use muster_api::conditions::{find, is_true};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::ManifestWork;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::Instant;

use crate::program::startup::PROGRAM;
use crate::support::figure::{Figure, Report};
use crate::support::hub::{Hub, SET, change_template, cluster, is_rolled_out, until_set};
use crate::support::machine::millis;
use crate::support::rounds::{Ratio, median};
use crate::support::size::sized;
use crate::support::{fixtures, servers};

const ROUNDS: usize = sized(5, 1);
const CLUSTERS: usize = sized(1_000, 5);

pub(crate) fn run() -> Result<()> {
    let mut report = Report::start();
    servers::block_on_for(Duration::from_secs(900), async move {
        Box::pin(fleet(&mut report)).await
    })
}

fn good_template(value: usize) -> Value {
    let mut settings = fixtures::config_map("web", "default");
    settings["data"] = json!({"round": value.to_string()});
    json!({"workload": {"manifests": [settings]}, "manifestConfigs": []})
}

async fn fleet(report: &mut Report) -> Result<()> {
    let hub = Hub::start(CLUSTERS).await?;
    let (mut spokes, mut agents) = (Vec::new(), Vec::new());
    for index in 0..CLUSTERS {
        spokes.push(servers::spoke_api().await?);
        agents.push(muster_agent::start(
            hub.agent_deps(index, spokes[index].client()),
        ));
    }
    let work = hub.roll_out(&good_template(0), CLUSTERS).await?;
    let sets: Api<ManifestWorkReplicaSet> = Api::namespaced(hub.client.clone(), "default");
    let options = json!({"spec": {"healthCheck": "WellKnown", "onFailure": "Rollback",
        "rollbackOrder": "AtOnce"}});
    sets.patch(SET, &PatchParams::default(), &Patch::Merge(options))
        .await?;
    until_set(&hub.client, SET, is_rolled_out).await?;

    let mut times: [Vec<f64>; 5] = Default::default();
    for round in 1..=ROUNDS {
        let diff = Box::pin(diff(&hub, round)).await?;
        let begin = Instant::now();
        change_template(&hub.client, SET, &good_template(round)).await?;
        until_set(&hub.client, SET, is_rolled_out).await?;
        let forward = millis(begin.elapsed());
        let [seen, stopped, back] =
            Box::pin(fail(&hub.client, spokes[0].client(), &work, round)).await?;
        for (all, time) in times.iter_mut().zip([diff, forward, seen, stopped, back]) {
            all.push(time);
        }
    }
    let [diff, forward, seen, stopped, back] = &times;
    let figure = |name: &str, ours: &[f64], baseline: &[f64], is: &str| {
        Figure::new(format!("{name}, {CLUSTERS} clusters"), median(ours), "ms").in_rounds(
            median(baseline),
            is,
            Ratio::of(baseline, ours),
        )
    };
    let rollout = "a rollout to all of them, same run";
    report.add(figure("diff with dry runs", diff, forward, rollout));
    report.add(figure(
        "from a failing object to the stop",
        stopped,
        seen,
        "until its work shows it",
    ));
    report.add(figure(
        "from a failing object to the end of the rollback",
        back,
        forward,
        rollout,
    ));
    Ok(())
}

/// Returns the milliseconds of `muster diff` for the next template, after its works are gone.
async fn diff(hub: &Hub, round: usize) -> Result<f64> {
    let (serving, dir) = (servers::serve(&hub.api).await?, tempfile::tempdir()?);
    let set = json!({"apiVersion": "work.open-cluster-management.io/v1alpha1",
        "kind": "ManifestWorkReplicaSet", "metadata": {"name": SET},
        "spec": {"placementRefs": [{"name": "all"}], "manifestWorkTemplate": good_template(round)}});
    std::fs::write(dir.path().join("set"), set.to_string())?;
    std::fs::write(
        dir.path().join("hub"),
        serde_json::to_string(&serving.kubeconfig())?,
    )?;
    let mut command = Command::new(PROGRAM);
    command.args(["diff", "mwrs", SET, "-f", "set", "--kubeconfig", "hub"]);
    let begin = Instant::now();
    let output = command.current_dir(dir.path()).output().await?;
    let (time, text) = (
        millis(begin.elapsed()),
        String::from_utf8_lossy(&output.stdout),
    );
    let is_complete =
        text.starts_with(&format!("in {CLUSTERS} clusters")) && !text.contains("estimated");
    ensure!(output.status.code() == Some(1) && is_complete, "{output:?}");
    let works: Api<ManifestWork> = Api::all(hub.client.clone());
    let params = kube::api::ListParams::default();
    let are_gone = async || Ok(works.list_metadata(&params).await?.items.len() == CLUSTERS);
    servers::until(Duration::from_secs(60), "the dry runs to go", are_gone).await?;
    Ok(time)
}

/// Rolls out a Deployment and fails it in the first cluster. Returns the milliseconds until its work
/// shows that, until the set has recorded the stop, and until all clusters are back.
async fn fail(hub: &Client, spoke: Client, work: &str, round: usize) -> Result<[f64; 3]> {
    let name = format!("web-{round}");
    let template = fixtures::watched_spec(std::slice::from_ref(&name), "default");
    change_template(hub, SET, &template).await?;
    until_set(hub, SET, |set| {
        set.status.as_ref().is_some_and(|it| {
            it.observed_generation == set.metadata.generation
                && usize::try_from(it.summary.progressing) == Ok(CLUSTERS)
        })
    })
    .await?;
    let status = Patch::Merge(json!({"status": {"observedGeneration": 1, "conditions": [
        {"type": "Progressing", "status": "False", "reason": "ProgressDeadlineExceeded"}]}}));
    let is_back = |set: &ManifestWorkReplicaSet| {
        let stalled = set
            .status
            .as_ref()
            .and_then(|it| find(&it.conditions, "Stalled"));
        stalled.is_some_and(|it| it.reason == "RolledBack")
    };
    let begin = Instant::now();
    let seen = async {
        let works = Api::<ManifestWork>::namespaced(hub.clone(), &cluster(0));
        let is_degraded = |work: Option<&ManifestWork>| {
            let status = work.and_then(|it| it.status.as_ref());
            status.is_some_and(|it| is_true(&it.conditions, "Degraded"))
        };
        await_condition(works, work, is_degraded).await?;
        anyhow::Ok(millis(begin.elapsed()))
    };
    let stopped = async {
        let key = muster_api::constants::FAILED_ANNOTATION;
        until_set(hub, SET, |set| {
            set.metadata
                .annotations
                .iter()
                .any(|it| it.contains_key(key))
        })
        .await?;
        Ok(millis(begin.elapsed()))
    };
    let failing = async {
        let deployments = Api::<Deployment>::namespaced(spoke, "default");
        Ok(deployments
            .patch_status(&name, &PatchParams::default(), &status)
            .await?)
    };
    let (seen, stopped, _) = tokio::try_join!(seen, stopped, failing)?;
    until_set(hub, SET, is_back).await?;
    Ok([seen, stopped, millis(begin.elapsed())])
}
