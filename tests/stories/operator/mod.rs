//! A generated operator runs muster's commands and kubectl in random order, with every slip that it
//! knows. No claim, no key of a claim and no foreign object may be lost, no cluster may go back
//! unasked, and a set with parts must do what one without does.
//!
//! `tests/operator` runs this for longer and with other seeds.

mod census;
mod cloud;
mod ledger;
mod plan;
mod play;
mod release;
mod scenes;
mod session;
mod spoke;
mod terminal;
mod trace;
mod twins;
mod versions;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::Instant;

use self::plan::Plan;
use self::session::{Pace, Session};
use crate::support::knobs::number;
use crate::support::muster::PROGRAM;
use crate::support::{Servers, Story, runs_all};

/// The seeds of the short form. Such a pair has every action and scene, both drivers and both sizes.
/// The second runs only with `tests/run --all`.
const SEEDS: [u64; 2] = [0, 1];
/// The long form then replaces the clusters, which fill up with what was kept.
const SEEDS_PER_CLUSTER: usize = 4;
const SHORT_FORM: Duration = Duration::from_secs(2700);

pub(crate) fn stories() -> Vec<Story> {
    let Ok(seconds) = std::env::var("MUSTER_OPERATOR_SECONDS") else {
        let slips = once![no_slip_loses_data].into_iter();
        let others = once![
            split_equals_unsplit,
            a_loss_needs_a_listing_for_that_change,
            a_key_stays_with_its_claim,
            going_back_needs_an_order
        ];
        return slips
            .map(|it| it.within(SHORT_FORM))
            .chain(others)
            .collect();
    };
    let limit = Duration::from_secs(seconds.parse().unwrap_or(0) + 1800);
    let stories = once![no_seed_loses_data, no_seed_differs_when_split].into_iter();
    stories.map(|story| story.within(limit)).collect()
}

fn program() -> PathBuf {
    let program = std::env::var_os("MUSTER_OPERATOR_PROGRAM");
    program.map_or_else(|| PROGRAM.into(), PathBuf::from)
}

/// Runs seeds on two new clusters, and returns the report of each that has failed. After `end`, it
/// starts no further seed.
async fn play(servers: &Servers, seeds: Vec<u64>, end: Option<Instant>) -> Result<Vec<String>> {
    let program = program();
    // `muster uninstall agent` deletes CRDs that other stories need.
    let (edge, away) = tokio::try_join!(servers.own_control_plane(), servers.own_control_plane())?;
    let mut failures = Vec::new();
    for seed in seeds {
        let plan = Plan::new(seed);
        let session = Session::start(servers, Arc::clone(&edge), &program, &plan, Pace::Hasty);
        let mut session = Box::pin(session).await.context(plan.to_string())?;
        session.add_cluster(away.cluster()).await?;
        failures.extend(Box::pin(play::play(session, &plan)).await?);
        if end.is_some_and(|end| Instant::now() > end) {
            break;
        }
    }
    Ok(failures)
}

async fn no_slip_loses_data(servers: Arc<Servers>) -> Result<()> {
    let failures = play(&servers, SEEDS[..=usize::from(runs_all())].into(), None).await?;
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

async fn no_seed_loses_data(servers: Arc<Servers>) -> Result<()> {
    let end = Instant::now() + Duration::from_secs(number("MUSTER_OPERATOR_SECONDS", 0));
    let mut failed = 0;
    for first in (number("MUSTER_OPERATOR_SEED", 0)..).step_by(SEEDS_PER_CLUSTER) {
        let seeds = (first..).take(SEEDS_PER_CLUSTER).collect();
        for failure in play(&servers, seeds, Some(end)).await? {
            println!("{failure}");
            failed += 1;
        }
        if Instant::now() > end {
            break;
        }
    }
    ensure!(failed == 0, "{failed} seeds have failed, see above");
    Ok(())
}

/// Runs a plan on two new clusters, and returns a report if they differ.
async fn play_twice(servers: &Servers, plan: &Plan) -> Result<Option<String>> {
    let planes = tokio::try_join!(servers.own_control_plane(), servers.own_control_plane())?;
    let played = Box::pin(twins::play(servers, &planes.into(), &program(), plan)).await;
    played.context(plan.to_string())
}

async fn split_equals_unsplit(servers: Arc<Servers>) -> Result<()> {
    let report = Box::pin(play_twice(&servers, &Plan::of_releases(SEEDS[0]))).await?;
    ensure!(report.is_none(), "{}", report.unwrap_or_default());
    Ok(())
}

async fn no_seed_differs_when_split(servers: Arc<Servers>) -> Result<()> {
    let end = Instant::now() + Duration::from_secs(number("MUSTER_OPERATOR_SECONDS", 0));
    let mut failed = 0;
    for seed in number("MUSTER_OPERATOR_SEED", 0).. {
        if let Some(report) = Box::pin(play_twice(&servers, &Plan::new(seed))).await? {
            println!("{report}\n# To repeat it: tests/operator --seed {seed} --minutes 0");
            failed += 1;
        }
        if Instant::now() > end {
            break;
        }
    }
    ensure!(failed == 0, "{failed} seeds have failed, see above");
    Ok(())
}

async fn a_loss_needs_a_listing_for_that_change(_: Arc<Servers>) -> Result<()> {
    ledger::judges_known_cases()
}

async fn a_key_stays_with_its_claim(_: Arc<Servers>) -> Result<()> {
    ledger::judges_keys()
}

async fn going_back_needs_an_order(_: Arc<Servers>) -> Result<()> {
    versions::judges_known_cases()
}
