//! The installation of the platform, and its updates.

use anyhow::{Context, Result};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::applications::{Application, Platform};
use super::run::{Cost, Run};
use crate::connected::{SETTLING, number};
use crate::support::figure::Report;

/// Returns the cost of a release, with what the hub does right after it.
async fn settled(run: &Run, application: &Application, version: usize) -> Result<Cost> {
    let work = async {
        run.release(application, version).await?;
        sleep(SETTLING).await;
        anyhow::Ok(())
    };
    let mut cost = run.cost(Box::pin(work)).await?;
    cost.seconds -= SETTLING.as_secs_f64();
    Ok(cost)
}

/// Installs one application after the other, up to the first that does not reach all clusters.
pub(super) async fn install(report: &mut Report, run: &Run, platform: &Platform) -> Result<()> {
    let (all, mut installed, mut seconds) = (platform.all(), 0, 0.0);
    let work = async {
        for (at, application) in all.iter().enumerate() {
            let name = &application.name;
            let cost = if at == 0 || at >= platform.small.len() {
                let cost = settled(run, application, 0).await?;
                report.add(run.timed(&format!("first rollout of {name}"), &cost));
                cost
            } else {
                let cost = run.cost(Box::pin(run.release(application, 0))).await?;
                eprintln!("installed {name} in {:.1} s", cost.seconds);
                cost
            };
            if at == 0 {
                run.first_rollout.set(Some(cost.hub_cpu));
            }
            installed += 1;
            seconds += cost.seconds;
        }
        anyhow::Ok(())
    };
    let result = Box::pin(work).await;
    let figure = run.figure("applications that fit", number(installed), "");
    let params = json!({"of": all.len(), "generated": platform.is_generated, "seconds": f64::round(seconds)});
    report.add(figure.params(params));
    result
}

/// Gives Argo CD a new image tag.
pub(super) async fn new_tag(report: &mut Report, run: &Run, platform: &Platform) -> Result<()> {
    let cost = settled(run, &platform.argo_cd, 1).await?;
    report.add(run.timed("a new image tag of Argo CD", &cost));
    let first = run
        .first_rollout
        .get()
        .context("podinfo is not installed")?;
    let cpu = run.figure("CPU of that tag", cost.hub_cpu, "s");
    report.add(cpu.below(first, "the first rollout of one podinfo"));
    let each = cost.written / number(run.setup.clusters) / 1e3;
    report.add(run.figure("bytes written for that tag, for each cluster", each, "KB"));
    Ok(())
}

/// Updates all applications at once. The update of one podinfo is a hotfix, which starts last.
pub(super) async fn update_all(report: &mut Report, run: &Run, platform: &Platform) -> Result<()> {
    let all = platform.all();
    let (small, others) = all.split_first().context("no application")?;
    let quiet = settled(run, small, 1).await?.seconds;
    eprintln!("a hotfix on the quiet hub takes {quiet:.1} s");
    let work = async {
        let first = Instant::now();
        for application in others.iter().rev() {
            run.apply(application, 2).await?;
        }
        let began = Instant::now();
        run.release(small, 2).await?;
        let figure = run.figure(
            "a hotfix during an update of all",
            began.elapsed().as_secs_f64(),
            "s",
        );
        let params = json!({"began_after_s": (began - first).as_secs()});
        report.add(figure.below(quiet, "on a quiet hub").params(params));
        for application in others.iter().rev() {
            run.until_rolled_out(&application.name).await?;
        }
        anyhow::Ok(())
    };
    let cost = run.cost(Box::pin(work)).await?;
    report.add(run.timed("all applications updated in three stages", &cost));
    Ok(())
}
