//! muster beside OCM's `work` binary: black boxes with default settings, on a real kube-apiserver.
//!
//! `MUSTER_OCM` has the path of that binary, which also runs without its rate limit. The three take
//! turns, each time on a new server that is both hub and cluster. No controller runs there, so the
//! bench writes the statuses. Less is better in every figure.

mod agent;
mod hub;
mod mirror;
mod subject;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};

use self::subject::{Program, Reading};
use crate::support::figure::{Figure, Report};
use crate::support::servers;
use crate::support::size::sized;
use crate::tests_support::{Servers, install_definitions};

/// The name of the second baseline. Each figure is reported once for each baseline.
pub(crate) const UNLIMITED: &str = "OCM without its rate limit";
const ROUNDS: usize = sized(3, 1);

pub(crate) fn run() -> Result<()> {
    let ocm = std::env::var_os("MUSTER_OCM").map(PathBuf::from);
    match &ocm {
        Some(path) => ensure!(
            path.is_file(),
            "MUSTER_OCM: {} is not a file",
            path.display()
        ),
        None => eprintln!("MUSTER_OCM does not name OCM's work binary, so nothing is compared"),
    }
    let mut peers = Vec::new();
    if let Some(path) = ocm {
        peers.push(("OCM", Program::Ocm(path.clone()), Vec::new()));
        peers.push((UNLIMITED, Program::Unlimited(path), Vec::new()));
    }
    servers::block_on_for(Duration::from_secs(5400), async {
        let mut ours = Vec::new();
        for _ in 0..ROUNDS {
            ours.push(Box::pin(round(&Program::Muster)).await?);
            for (_, program, theirs) in &mut peers {
                theirs.push(Box::pin(round(program)).await?);
            }
        }
        let mut report = Report::start();
        for (at, (name, _, unit)) in ours[0].iter().enumerate() {
            let values =
                |rounds: &[Vec<Reading>]| rounds.iter().map(|it| it[at].1).collect::<Vec<_>>();
            let figure = Figure::of_rounds(name, &values(&ours), unit);
            for (peer, _, theirs) in &peers {
                report.add(figure.clone().below_rounds(&values(theirs), *peer));
            }
            if peers.is_empty() {
                report.add(figure);
            }
        }
        Ok(())
    })
}

async fn round(program: &Program) -> Result<Vec<Reading>> {
    let servers = Servers::new()?;
    let server = servers.own_api_server().await?;
    install_definitions(server.cluster()).await?;
    // The server delays creations for this long after it has established a CRD.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let mut readings = Box::pin(agent::measure(program, server.cluster())).await?;
    readings.extend(Box::pin(hub::measure(program, server.cluster())).await?);
    eprintln!("{program:?}: {readings:.1?}");
    server.stop().await?;
    servers.stop(false).await?;
    Ok(readings)
}
