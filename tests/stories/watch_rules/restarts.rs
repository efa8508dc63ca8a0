//! Sinks across agent restarts.

use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::fixtures::{RuleFixture, config_map, rule};
use crate::support::own_process::OwnProcess;
use crate::support::{Story, World, unique_name};

pub(crate) fn stories() -> Vec<Story> {
    on_each_backend![
        what_changed_while_the_agent_was_away_is_reported,
        delivered_objects_are_not_resent,
        a_new_leader_delivers_missed_changes,
    ]
}

/// Returns the flags for a replacement agent with these settings.
pub(super) fn flags(ruled: &RuleFixture, settings: &Path) -> Vec<String> {
    let flag = |name: &str, file: &Path| format!("--{name}={}", file.display());
    vec![
        flag("config", settings),
        format!("--spoke-cluster-name={}", ruled.agent.name()),
        flag("hub-kubeconfig", ruled.agent.hub().kubeconfig()),
        flag("kubeconfig", ruled.agent.spoke().kubeconfig()),
        format!("--namespace={}", ruled.agent.name()),
    ]
}

/// Changes made during the downtime are delivered.
async fn what_changed_while_the_agent_was_away_is_reported(world: World) -> Result<()> {
    let mut ruled = RuleFixture::new(&world).await?;
    ruled.create_rule(&rule("maps", &["configmaps"])).await?;
    ruled.apply(&config_map("stays", "1")).await?;
    ruled.reports_that("stays", &["CREATE stays 1"]).await?;
    ruled.agent.kill().await?;
    ruled.apply(&config_map("stays", "2")).await?;
    ruled.apply(&config_map("new", "1")).await?;
    ruled.agent.run().await?;
    ruled.reports_that("new", &["CREATE new 1"]).await?;
    ruled
        .reports_that("stays", &["CREATE stays 1", "CREATE stays 2"])
        .await
}

/// With a state file, unchanged objects are not resent and deletions are detected.
async fn delivered_objects_are_not_resent(world: World) -> Result<()> {
    let kept = world.dir(&unique_name("kept-rules"))?;
    let more = format!("[rules]\ndata_dir = {:?}\n", kept.display().to_string());
    let mut ruled = RuleFixture::with(&world, &more).await?;
    ruled.create_rule(&rule("maps", &["configmaps"])).await?;
    // Lists are sorted by name.
    ruled.row_is("maps", "maps file True Watching 1 0").await?;
    for name in ["told-same", "told-changed", "told-gone"] {
        ruled.apply(&config_map(name, "1")).await?;
    }
    let first = [
        "CREATE told-same 1",
        "CREATE told-changed 1",
        "CREATE told-gone 1",
    ];
    ruled.reports_that("told", &first).await?;
    // The state file is written shortly after delivery.
    ruled.row_is("maps", "maps file True Watching 1 3").await?;
    ruled.agent.kill().await?;
    ruled.apply(&config_map("told-changed", "2")).await?;
    ruled.kubectl(&["delete", "cm", "told-gone"]).await?;
    ruled.agent.run().await?;
    let mut reported: Vec<&str> = first.to_vec();
    reported.extend(["UPDATE told-changed 2", "DELETE told-gone -"]);
    ruled.reports_that("told", &reported).await
}

/// Only the leader delivers events, and its successor continues from there.
async fn a_new_leader_delivers_missed_changes(world: World) -> Result<()> {
    let mut ruled = RuleFixture::new(&world).await?;
    // Replace the agent with two others that have the same settings.
    ruled.agent.kill().await?;
    let kept = world.dir(&unique_name("kept-rules"))?;
    let settings = world.dir(&unique_name("agents"))?.join("muster.toml");
    std::fs::write(
        &settings,
        format!(
            "{}[rules]\ndata_dir = {:?}\n",
            ruled.sink(),
            kept.display().to_string()
        ),
    )?;
    let mut flags = flags(&ruled, &settings);
    flags.extend(
        [
            "--leader-election-lease-duration=12s",
            "--leader-election-renew-deadline=8s",
            "--leader-election-retry-period=500ms",
        ]
        .map(str::to_owned),
    );
    let start = || OwnProcess::agent(&[], &flags, |command| command);
    let mut first = start()?;
    first.says("acquired the lease").await?;
    let second = start()?;
    ruled.create_rule(&rule("maps", &["configmaps"])).await?;
    // Lists are sorted by name.
    ruled.row_is("maps", "maps file True Watching 1 0").await?;
    for name in ["told-same", "told-changed", "told-gone"] {
        ruled.apply(&config_map(name, "1")).await?;
    }
    let reported = [
        "CREATE told-same 1",
        "CREATE told-changed 1",
        "CREATE told-gone 1",
    ];
    ruled.reports_that("told", &reported).await?;
    ruled.row_is("maps", "maps file True Watching 1 3").await?;
    // A standby runs no rule actors.
    let (_, actors) = second.get("/debug/actors").await?;
    let actors: Vec<Value> = serde_json::from_str(&actors)?;
    ensure!(
        actors.iter().all(|actor| actor["role"] == "LeaseHolder"),
        "{actors:?}"
    );

    first.terminate().await?;
    first.ended().await?;
    ruled.apply(&config_map("told-changed", "2")).await?;
    ruled.kubectl(&["delete", "cm", "told-gone"]).await?;
    second.says("acquired the lease").await?;
    let mut after = reported.to_vec();
    after.extend(["UPDATE told-changed 2", "DELETE told-gone -"]);
    ruled.reports_that("told", &after).await?;
    ruled.row_is("maps", "maps file True Watching 1 2").await?;
    // New changes are delivered too.
    ruled.apply(&config_map("told-new", "1")).await?;
    after.push("CREATE told-new 1");
    ruled.reports_that("told", &after).await
}
