//! `muster status`.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{ChildStdout, Command};

use crate::stories::rollouts::rollout::{Fleet, config_map, placement, set};
use crate::support::muster::{PROGRAM, run_to_end};
use crate::support::within;
use crate::support::{Story, World, eventually};

pub(crate) fn stories() -> Vec<Story> {
    on_each_backend![
        a_fleet_is_summed_up_and_failures_end_with_3,
        a_fleet_is_shown_again_whenever_it_changes,
        a_cluster_that_has_missed_its_deadline_has_failed,
        what_cannot_be_shown_is_refused,
    ]
}

const LIMIT: Duration = Duration::from_secs(60);

fn widget_work() -> Value {
    json!({
        "apiVersion": "work.open-cluster-management.io/v1", "kind": "ManifestWork",
        "metadata": {"namespace": "simulated", "name": "mine"},
        "spec": {"workload": {"manifests": [
            {"apiVersion": "example.io/v1", "kind": "Widget",
                "metadata": {"namespace": "default", "name": "w"}}]}}})
}

/// The words of the lines.
fn words(text: &str) -> Vec<Vec<&str>> {
    let words = |line| str::split_whitespace(line).collect();
    text.lines().map(words).collect()
}

async fn a_fleet_is_summed_up_and_failures_end_with_3(world: World) -> Result<()> {
    let fleet = Fleet::on(&world, "").await?;
    fleet.create(&placement()).await?;
    fleet.create(&set(&json!([config_map("app")]))).await?;
    let sets = [
        "NAMESPACE SET PHASE DESIRED UPDATED HEALTHY FAILED SINCE MESSAGE",
        "default web Ready 1 1 1 0 ManifestWorks available in 1/1 clusters",
    ];
    let clusters = [
        "",
        "CLUSTER STATE WORKS APPLIED AVAILABLE FAILING SINCE",
        "simulated ok 1 1 1 0",
    ];
    eventually(LIMIT, "the fleet to be well", || async {
        for more in [&[][..], &["-A"], &["-n", "default"]] {
            let ended = fleet.run(&[&["status"], more].concat()).await?;
            let expected = [&sets[..], &clusters].concat().join("\n");
            ensure!(
                ended.code == Some(0)
                    && ended.stderr.is_empty()
                    && words(&ended.stdout) == words(&expected),
                "{ended:?}"
            );
        }
        Ok(())
    })
    .await?;

    fleet.create(&widget_work()).await?;
    eventually(LIMIT, "the failure to be seen", || async {
        let ended = fleet.run(&["status", "-o", "wide"]).await?;
        ensure!(
            ended.code == Some(3)
                && ended.stderr.trim_end()
                    == "muster: failures in 0 sets and 1 cluster; run muster explain \
                        for details",
            "{ended:?}"
        );
        let lines = words(&ended.stdout);
        let row = lines.iter().find(|line| line.first() == Some(&"simulated"));
        let row = row.context("no row of the cluster")?;
        ensure!(
            row[..6] == ["simulated", "failed", "2", "1", "1", "1"],
            "{row:?}"
        );
        ensure!(
            row[7] == "mine:" && ended.stdout.contains("STANDALONE WORK"),
            "{ended:?}"
        );
        Ok(())
    })
    .await?;
    let json = fleet.run(&["status", "-o", "json"]).await?;
    let json: Value = serde_json::from_str(&json.stdout)?;
    ensure!(
        json["state"] == "failed"
            && json["sets"][0]["state"] == "ok"
            && json["clusters"][0]["failing"] == 1
            && json["works"][0]["name"] == "mine"
            && json["works"][0]["reason"] == "AppliedManifestWorkFailed",
        "{json}"
    );
    // The sets of a namespace have nothing to do with it.
    let own = fleet
        .run(&["status", "-n", "default", "-o", "yaml"])
        .await?;
    let yaml: Value = serde_saphyr::from_str(&own.stdout)?;
    ensure!(
        own.code == Some(0) && yaml["state"] == "ok" && yaml["works"] == json!([]),
        "{own:?}"
    );
    fleet.muster.kill().await
}

async fn a_cluster_that_has_missed_its_deadline_has_failed(world: World) -> Result<()> {
    let fleet = Fleet::on(&world, "").await?;
    fleet.create(&placement()).await?;
    // Its work reports no failure, because a rule says that it is still progressing.
    let mut slow = set(&json!([config_map("app")]));
    slow["spec"]["manifestWorkTemplate"]["manifestConfigs"] = json!([{
        "resourceIdentifier": {"resource": "configmaps", "namespace": "default", "name": "app"},
        "conditionRules": [
            {"condition": "Progressing", "type": "CEL", "celExpressions": ["true"]}]}]);
    slow["spec"]["placementRefs"][0]["rolloutStrategy"] =
        json!({"type": "All", "all": {"progressDeadline": "1s"}});
    fleet.create(&slow).await?;
    eventually(LIMIT, "the cluster to have failed", || async {
        let ended = fleet.run(&["status", "-o", "json"]).await?;
        let json: Value = serde_json::from_str(&ended.stdout)?;
        let message = json["clusters"][0]["message"].as_str().unwrap_or_default();
        ensure!(
            ended.code == Some(3)
                && json["sets"][0]["failed"] == 1
                && json["clusters"][0]["state"] == "failed"
                && message.contains("did not succeed within progressDeadline"),
            "{ended:?}"
        );
        Ok(())
    })
    .await?;
    fleet.muster.kill().await
}

/// Reads lines until there is one with this text.
async fn read_until(lines: &mut Lines<BufReader<ChildStdout>>, text: &str) -> Result<()> {
    let found = async {
        let mut seen = Vec::new();
        while let Some(line) = lines.next_line().await? {
            if line.contains(text) {
                return Ok(());
            }
            seen.push(line);
        }
        anyhow::bail!("no {text:?} in {seen:#?}")
    };
    within(LIMIT, &format!("a line with {text:?}"), found).await?
}

async fn a_fleet_is_shown_again_whenever_it_changes(world: World) -> Result<()> {
    let fleet = Fleet::on(&world, "").await?;
    let hub = fleet.hub.display().to_string();
    let mut child = Command::new(PROGRAM)
        .args(["status", "--watch", "--kubeconfig", &hub])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let stdout = child.stdout.take().context("no stdout")?;
    let mut lines = BufReader::new(stdout).lines();
    read_until(&mut lines, "no ManifestWorkReplicaSets").await?;
    fleet.create(&placement()).await?;
    fleet.create(&set(&json!([config_map("app")]))).await?;
    read_until(&mut lines, "ManifestWorks available in 1/1 clusters").await?;
    fleet.create(&widget_work()).await?;
    read_until(&mut lines, "STANDALONE WORK").await?;
    fleet
        .kubectl(&["delete", "mwrs", "web", "--timeout=60s"])
        .await?;
    read_until(&mut lines, "no ManifestWorkReplicaSets").await?;
    child.kill().await?;
    fleet.muster.kill().await
}

async fn what_cannot_be_shown_is_refused(world: World) -> Result<()> {
    let server = world.own_cluster().await?;
    let file = server.cluster().kubeconfig().display().to_string();
    let status = ["status", "--kubeconfig", file.as_str()];
    for (args, code, text) in [
        (&["-A", "-n", "default"][..], 2, "cannot be used with"),
        (&["-n", "a/b"], 2, "is not a namespace name"),
    ] {
        let ended = run_to_end(&[&status[..], args].concat()).await?;
        ensure!(
            ended.code == Some(code) && ended.stderr.contains(text),
            "{args:?}: {ended:?}"
        );
    }
    // An API server without the CRDs is not a hub.
    for (more, verb) in [(&[][..], "list"), (&["--watch"], "watch")] {
        let ended = run_to_end(&[&status[..], more].concat()).await?;
        let text = format!("muster: failed to {verb} ManifestWork"); // sets or works
        ensure!(
            ended.code == Some(1) && ended.stderr.starts_with(&text),
            "{ended:?}"
        );
    }
    Ok(())
}
