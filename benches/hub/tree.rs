//! How long the commands take for a folder of applications in which nothing has changed.
//!
//! The hub is a `muster hub` with a data directory. The bench stands in for the agents. The baseline
//! is what a shell loop does: one command for each application.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use kube::config::Kubeconfig;
use muster_hub::register_cluster;
use serde_json::json;
use tokio::time::Instant;

use crate::support::figure::{Figure, Report};
use crate::support::hub::cluster;
use crate::support::instant_agents::InstantAgents;
use crate::support::machine::millis;
use crate::support::size::sized;
use crate::support::{fixtures, servers};
use crate::tests_support::muster::{Muster, hub_kubeconfig, run_to_end};

const ROUNDS: usize = sized(5, 1);
const APPLICATIONS: usize = sized(50, 2);
const CLUSTERS: usize = sized(1_000, 3);

pub(crate) fn run() -> Result<()> {
    let mut report = Report::start();
    servers::block_on_for(Duration::from_secs(1800), async move {
        Box::pin(measure(&mut report)).await
    })
}

/// Writes the tree, and returns the folders of its applications.
fn write_tree(top: &Path) -> Result<Vec<PathBuf>> {
    std::fs::create_dir(top)?;
    let shared = "tree: bench\nall-clusters: true\nmin-success-time: 0s\n";
    std::fs::write(top.join("muster.yaml"), shared)?;
    let write = |number| {
        let name = format!("app-{number}");
        let folder = top.join(&name);
        std::fs::create_dir(&folder)?;
        std::fs::write(folder.join("muster.yaml"), "")?;
        let map = fixtures::config_map(&name, "default");
        std::fs::write(folder.join("map.json"), map.to_string())?;
        Ok(folder)
    };
    (0..APPLICATIONS).map(write).collect()
}

/// Returns the milliseconds of a command that succeeds, and its output.
async fn time(hub: &Path, line: &str, folder: &Path) -> Result<(f64, String)> {
    let (hub, folder) = (hub.to_string_lossy(), folder.to_string_lossy());
    let flags = ["-f", &folder, "--kubeconfig", &hub];
    let begin = Instant::now();
    let ended = run_to_end(&line.split(' ').chain(flags).collect::<Vec<_>>()).await?;
    ensure!(ended.code == Some(0), "muster {line}: {ended:?}");
    Ok((millis(begin.elapsed()), ended.stdout))
}

async fn measure(report: &mut Report) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let (data, top) = (dir.path().join("data"), dir.path().join("apps"));
    let folders = write_tree(&top)?;
    let settings = format!("hub.listen = 'HUB'\nhub.data_dir = '{}'\n", data.display());
    let muster = Muster::start(dir.path(), "hub", &settings).await?;
    let hub = hub_kubeconfig(&data);
    let client = servers::client(Kubeconfig::read_from(&hub)?).await?;
    let status = |generation| json!({"status": fixtures::event_status(generation)});
    let mut agents = InstantAgents::start(client.clone(), status);
    for index in 0..CLUSTERS {
        register_cluster(&client, &cluster(index), &BTreeMap::new()).await?;
    }
    time(&hub, "apply --wait", &top).await?;
    agents.have_written(APPLICATIONS * CLUSTERS).await?;

    let (mut applies, mut diffs, mut loops) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        let (millis, printed) = time(&hub, "apply --prune", &top).await?;
        let unchanged = printed.matches(" unchanged").count();
        ensure!(unchanged == APPLICATIONS, "{printed}");
        applies.push(millis);
        diffs.push(time(&hub, "diff --prune", &top).await?.0);
        let mut sum = 0.0;
        for folder in &folders {
            sum += time(&hub, "apply", folder).await?.0;
        }
        loops.push(sum);
    }
    for (command, rounds) in [("apply", applies), ("diff", diffs)] {
        let figure = Figure::of_rounds(format!("{command} of an unchanged tree"), &rounds, "ms");
        let figure = figure.below_rounds(&loops, "an apply for each application");
        report.add(figure.params(json!({"applications": APPLICATIONS, "clusters": CLUSTERS})));
    }
    muster.kill().await
}
