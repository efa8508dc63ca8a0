//! A generated user releases, steers and disturbs a set in a fleet of simulated clusters. Each
//! change of a cluster must follow the rules of releases, and all views of the set must agree.
//!
//! `tests/fleet` runs this for longer and with other seeds.

#[macro_use]
mod case;
mod cases;
mod cluster;
mod examples;
mod expectation;
mod generated;
mod history;
mod inputs;
mod knowledge;
mod offers;
mod outcomes;
mod rules;
mod session;
mod shape;
mod site;
mod status;
mod step;
mod terminal;
mod version;
mod views;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::Instant;

use self::case::Case;
use self::session::Session;
use self::step::Plan;
use crate::support::knobs::number;
use crate::support::muster::PROGRAM;
use crate::support::parts::MissingPart;
use crate::support::{Backend, Servers, Story, runs_all};

/// The seeds of the short form, for each kind of hub.
const EMBEDDED_SEEDS: [u64; 3] = [0, 1, 2];
const REAL_SEEDS: [u64; 1] = [3];

pub(crate) fn stories() -> Vec<Story> {
    if let Ok(seconds) = std::env::var("MUSTER_FLEET_SECONDS") {
        let limit = Duration::from_secs(seconds.parse().unwrap_or(0) + 1800);
        let on = |backend: Backend| {
            let name = format!("{}::fleet::no_seed_breaks_a_rule", backend.name());
            Story::once(&name, move |servers| {
                no_seed_breaks_a_rule(servers, backend)
            })
        };
        let stories = Backend::ALL.into_iter().flat_map(on);
        return stories.map(|story| story.within(limit)).collect();
    }
    let mut stories = Vec::new();
    for (backend, seeds) in [
        (Backend::Real, &REAL_SEEDS[..]),
        (Backend::Embedded, &EMBEDDED_SEEDS[..]),
    ] {
        for &seed in seeds {
            let name = format!("{}::fleet::seed_{seed}_breaks_no_rule", backend.name());
            stories.extend(Story::once(&name, move |servers| async move {
                play_seed(&servers, backend, seed).await
            }));
        }
    }
    let mut add = |backend: Backend, all: Vec<Case>| {
        for Case { name, plan } in all {
            let name = format!("{}::fleet::{name}", backend.name());
            stories.extend(Story::once(&name, move |servers| async move {
                play(&servers, backend, &plan).await
            }));
        }
    };
    add(Backend::Real, cases::on_kubernetes());
    add(Backend::Real, cases::on_each_hub());
    add(Backend::Embedded, cases::on_each_hub());
    add(Backend::Embedded, cases::on_any_hub());
    if runs_all() {
        add(Backend::Real, cases::on_any_hub());
    }
    stories.extend(once![known_histories_are_judged_rightly]);
    stories
}

async fn play(servers: &Servers, backend: Backend, plan: &Plan) -> Result<()> {
    let program = std::env::var_os("MUSTER_FLEET_PROGRAM");
    let program = program.map_or_else(|| PROGRAM.into(), PathBuf::from);
    Box::pin(Session::play(servers, backend, &program, plan)).await
}

async fn play_seed(servers: &Servers, backend: Backend, seed: u64) -> Result<()> {
    let played = play(servers, backend, &generated::plan(seed)).await;
    played.with_context(|| format!("tests/fleet --seed {seed} --minutes 0"))
}

async fn no_seed_breaks_a_rule(servers: Arc<Servers>, backend: Backend) -> Result<()> {
    let end = Instant::now() + Duration::from_secs(number("MUSTER_FLEET_SECONDS", 0));
    let mut failed = Vec::new();
    for seed in number("MUSTER_FLEET_SEED", 0).. {
        match play_seed(&servers, backend, seed).await {
            Ok(()) => println!("fleet: seed {seed} passed, {}", backend.name()),
            Err(error) if error.is::<MissingPart>() => return Err(error),
            Err(error) => {
                println!("fleet: seed {seed} failed, {}: {error:#}", backend.name());
                failed.push(seed);
            }
        }
        if Instant::now() > end {
            break;
        }
    }
    ensure!(failed.is_empty(), "the seeds {failed:?} have failed");
    Ok(())
}

async fn known_histories_are_judged_rightly(_: Arc<Servers>) -> Result<()> {
    examples::are_judged_rightly()
}
