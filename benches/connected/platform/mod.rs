//! A hub whose connected clusters all run a platform of 23 applications.
//!
//! Hub and stand-ins are those of `connected`. The program's own commands install, update and inspect
//! the applications. Each figure is shown when it is known, and a step that fails does not end the run.

mod applications;
mod interfaces;
mod releases;
mod run;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::time::Instant;

use self::applications::Platform;
use self::run::{Run, Setup};
use super::fleet::Fleet;
use super::options::{PlatformOptions, Step, Store};
use crate::support::figure::Report;
use crate::support::servers;

pub(crate) fn run() -> Result<()> {
    let options = PlatformOptions::read()?;
    servers::block_on_for(Duration::MAX, async {
        let (mut report, mut failed) = (Report::start().live(), Vec::new());
        let platform = Platform::find().await?;
        for setup in setups(&options) {
            eprintln!("== {setup}");
            let result = Box::pin(one_setup(&mut report, &options, &platform, setup)).await;
            if let Err(error) = result {
                eprintln!("{setup}: {error:#}");
                failed.push(setup.to_string());
            }
        }
        ensure!(failed.is_empty(), "failed with {}", failed.join("; "));
        Ok(())
    })
}

fn setups(options: &PlatformOptions) -> Vec<Setup> {
    let mut all = Vec::new();
    for &clusters in &options.sizes {
        for &store in &options.stores {
            for &driver in &options.drivers {
                all.extend(options.substitute.iter().map(|&substitutes| Setup {
                    clusters,
                    store,
                    driver,
                    substitutes,
                }));
            }
        }
    }
    all
}

async fn one_setup(
    report: &mut Report,
    options: &PlatformOptions,
    platform: &Platform,
    setup: Setup,
) -> Result<()> {
    let database = match setup.store {
        Store::File => None,
        Store::Postgres => match super::postgres().await? {
            None => return Ok(()),
            database => database,
        },
    };
    let mut run = Box::pin(Run::start(&options.program, setup, database)).await?;
    let fleet = Box::pin(Fleet::start_frugal(&run.site, setup.clusters));
    let fleet = run.with_progress("connecting the clusters", fleet).await;
    let mut fleet = fleet.with_context(|| run.site.logs())?;
    run.measure_idle().await?;
    run.note(Box::pin(releases::install(report, &run, platform)).await);
    run.note(run.report_size(report, "installed").await);
    let has = |step| options.steps.contains(&step);
    if has(Step::Update) {
        run.note(Box::pin(releases::new_tag(report, &run, platform)).await);
        run.note(Box::pin(releases::update_all(report, &run, platform)).await);
        run.note(run.report_size(report, "updated").await);
    }
    if has(Step::Commands) {
        run.note(Box::pin(interfaces::time_all(report, &run, platform)).await);
    }
    if has(Step::Restart) {
        let restarted = Box::pin(restart(report, &mut run, &mut fleet)).await;
        run.note(restarted);
    }
    if has(Step::Backup) {
        let restored = Box::pin(backup_and_restore(report, &mut run, fleet)).await;
        run.note(restored);
    }
    run.finish()
}

async fn restart(report: &mut Report, run: &mut Run, fleet: &mut Fleet) -> Result<()> {
    eprintln!("restarting the hub");
    run.site.hubs[0].stop().await?;
    let began = Instant::now();
    run.site.hubs[0].start().await?;
    let add = |report: &mut Report, what: &str| {
        let (cpu, peak) = (run.hub().cpu()?, run.hub().memory("VmHWM")?);
        let figure = run.figure(what, began.elapsed().as_secs_f64(), "s");
        report.add(figure.params(json!({"cpu_s": cpu.as_secs_f64(), "peak_mb": peak})));
        anyhow::Ok(())
    };
    add(report, "from a restart until ready")?;
    let back = Box::pin(fleet.until_up(0));
    run.with_progress("reconnecting the clusters", back).await?;
    add(report, "from a restart until all are back")
}

async fn backup_and_restore(report: &mut Report, run: &mut Run, fleet: Fleet) -> Result<()> {
    const FILES: &str = "hub.backup --key-file backup.key --config hub-0.toml";
    std::fs::write(run.site.dir().join("backup.key"), "5a".repeat(32))?;
    let backup = format!("backup {FILES}");
    let cost = run.cost(run.muster(&backup, 0)).await?;
    let bytes = std::fs::metadata(run.site.dir().join("hub.backup"))?.len();
    let size = json!({"bytes": bytes});
    report.add(run.timed("muster backup", &cost).params(size));
    fleet.stop().await?;
    run.site.hubs[0].stop().await?;
    let restore = match &run.database {
        None => format!("restore {FILES} --replace"),
        Some(database) => {
            database.sql("DROP OWNED BY muster").await?;
            format!("store import {FILES}")
        }
    };
    let began = Instant::now();
    run.muster(&restore, 0).await?;
    let restored = began.elapsed().as_secs_f64();
    run.site.hubs[0].start().await?;
    let seconds = began.elapsed().as_secs_f64();
    let figure = run.figure("from a restore until ready", seconds, "s");
    report.add(figure.params(json!({"command_s": restored})));
    Ok(())
}
