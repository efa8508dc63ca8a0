//! How long a live query to every cluster takes, and what it leaves in memory.
//!
//! One `muster run` has the hub, the agents and their simulated clusters, so the memory is that of
//! all three. The query and its baseline are both commands of the program.

use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::{Instant, sleep};

use crate::support::figure::{Figure, Report};
use crate::support::machine::millis;
use crate::support::rounds::{Ratio, median};
use crate::support::size::{lasting, sized};
use crate::support::{fixtures, servers};
use crate::tests_support::muster::{Muster, hub_kubeconfig, run_with};

const ROUNDS: usize = sized(5, 1);
const CLUSTERS: usize = sized(1_000, 5);
/// Long enough for the hub's last sweep, and for the allocator to return pages.
const REST: Duration = lasting(30_000, 1_000);

pub(crate) fn run() -> Result<()> {
    let mut report = Report::start();
    servers::block_on_for(Duration::from_secs(900), async move {
        Box::pin(fleet(&mut report)).await
    })
}

/// Returns the milliseconds of a command that succeeds, and its output.
async fn time(data: &Path, line: &str, input: &str) -> Result<(f64, String)> {
    let hub = hub_kubeconfig(data).display().to_string();
    let words: Vec<_> = line.split(' ').chain(["--kubeconfig", &hub]).collect();
    let begin = Instant::now();
    let ended = run_with(&words, input).await?;
    ensure!(ended.code == Some(0), "muster {line}: {}", ended.stderr);
    Ok((millis(begin.elapsed()), ended.stdout))
}

async fn fleet(report: &mut Report) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let data = dir.path().join("data");
    let mut settings = format!(
        "hub.listen = 'HUB'\nhub.data_dir = '{}'\nagent.queries = 'objects'\n",
        data.display()
    );
    for index in 0..CLUSTERS {
        writeln!(
            settings,
            "[[clusters]]\nname = 'c{index}'\nsimulated = true"
        )?;
    }
    let muster = Muster::start(dir.path(), "run", &settings).await?;
    let roll_out = async |round: usize| {
        let mut map = fixtures::config_map("web", "default");
        map["data"]["round"] = round.to_string().into();
        let line = "apply web -f - --all-clusters --wait";
        anyhow::Ok(time(&data, line, &map.to_string()).await?.0)
    };
    let ask = async || {
        let (time, table) = time(&data, "get cm web --clusters all --no-headers", "").await?;
        ensure!(table.lines().count() == CLUSTERS, "{table}");
        Ok(time)
    };
    let at_rest = async || {
        sleep(REST).await;
        let bytes = muster.metric("process_resident_memory_bytes", "").await?;
        anyhow::Ok(bytes / 1e6)
    };

    roll_out(0).await?;
    let (mut rollouts, mut queries) = (Vec::new(), Vec::new());
    for round in 1..=ROUNDS {
        rollouts.push(roll_out(round).await?);
    }
    let before = at_rest().await?;
    for _ in 0..ROUNDS {
        queries.push(ask().await?);
        sleep(REST / 6).await;
    }
    let after = at_rest().await?;
    let name = format!("a query to {CLUSTERS} clusters");
    report.add(Figure::of_rounds(name, &queries, "ms").in_rounds(
        median(&rollouts),
        "a changed ConfigMap to all of them, same run",
        Ratio::of(&rollouts, &queries),
    ));
    let name = format!("memory after {ROUNDS} queries to {CLUSTERS} clusters");
    report.add(Figure::new(name, after, "MB").below(before, "before them"));
    muster.kill().await
}
