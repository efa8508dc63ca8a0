//! Workloads that must outlast the release which has brought them.

use anyhow::Result;

use super::stage::Stage;
use crate::stories::operator::census::DEPLOYMENT;
use crate::stories::operator::plan::{AWAY, Step};
use crate::stories::operator::release;
use crate::support::bed::EDGE;
use crate::support::manifests::{annotated, config_map, deployment, hook, job};

/// The application moves to a set that renders its names differently, and that is still on its way.
pub(super) async fn variable_in_name(stage: &mut Stage<'_>) -> Result<()> {
    let spellings = [
        "web-${cluster.name}",
        "web-${cluster.labels['name']}",
        "web-edge",
    ];
    // The old set has a variable, so that the wanted name exists only where both sets have it.
    let (old, new) = stage.one_of([(0, 0), (0, 1), (0, 2), (1, 0), (1, 2)]);
    let [old, new] = [old, new].map(|it| {
        let mut server = release::server("web");
        server["metadata"]["name"] = spellings[it].into();
        [server]
    });
    stage.install(&old, "--substitute").await?;
    let name = stage.name(DEPLOYMENT, &format!("web-{EDGE}"));
    stage.session.want(|it| it == name)?;

    // The offline cluster has the first turn, and keeps the successor from the other one.
    stage.take(Step::StopAgent(AWAY)).await?;
    let first = std::mem::replace(&mut stage.set, "successor");
    let flags = "--substitute --progress-deadline 1h --max-concurrency 1";
    stage.attempt(&new, flags).await?;
    stage.set = first;
    stage.command("delete SET --wait=false").await?;
    stage.catch_up().await
}

/// The application moves to a team's set, whose hook still runs when the old set is deleted.
pub(super) async fn move_to_team(stage: &mut Stage<'_>) -> Result<()> {
    let team = stage.namespace.clone();
    for flags in ["default --no-executor", &team] {
        let line = format!("muster team create {flags} --cluster-set global --timeout 1m");
        stage.session.must(&line).await?;
    }
    let web = release::server("web");
    stage.install(std::slice::from_ref(&web), "").await?;
    let name = stage.name(DEPLOYMENT, "web");
    stage.session.want(|it| it == name)?;

    let endless = hook(job("migrate", "unready:1"), "pre-install,pre-upgrade");
    let first = std::mem::replace(&mut stage.set, "of-team");
    let flags = format!("-n {team} --progress-deadline 1h");
    stage.attempt(&[web, endless], &flags).await?;
    stage.set = first;
    stage.command("delete SET --wait=false").await
}

/// One release marks an object to keep, and the next one drops it. A cluster misses the first.
pub(super) async fn missed_mark(stage: &mut Stage<'_>) -> Result<()> {
    let (settings, web) = (config_map("settings", "a"), release::server("web"));
    stage.install(&[settings.clone(), web.clone()], "").await?;
    let name = stage.name(DEPLOYMENT, "web");
    stage.session.want(|it| it == name)?;
    stage.defer().await?;
    let (key, value) = stage.one_of([
        ("muster.dev/keep", "true"),
        ("helm.sh/resource-policy", "keep"),
    ]);
    let marked = [settings.clone(), annotated(web, key, value)];
    stage.attempt(&marked, "").await?;
    stage.attempt(&[settings], "").await?;
    stage.approve().await?;
    stage.catch_up().await?;
    if stage.one_of([true, false]) {
        Box::pin(failed_move(stage)).await?;
    }
    Ok(())
}

/// A workload moves to a set whose release goes back, before or after the old set lets it go.
async fn failed_move(stage: &mut Stage<'_>) -> Result<()> {
    let (giver, gainer) = ("giving", "gaining");
    let web = release::server("web");
    stage.turn_to(gainer);
    stage.install(&[], "").await?;
    stage.set = giver;
    stage.install(std::slice::from_ref(&web), "").await?;
    let name = stage.name(DEPLOYMENT, "web");
    stage.session.want(|it| it == name)?;

    stage.set = gainer;
    let broken = [web, deployment("next", "unready:1")];
    stage.attempt(&broken, "--progress-deadline 1h").await?;
    let is_early = stage.one_of([true, false]);
    if is_early {
        stage.command("rollout abort SET").await?;
    }
    stage.set = giver;
    stage.attempt(&[], "").await?;
    stage.approve().await?;
    stage.set = gainer;
    if !is_early {
        stage.command("rollout abort SET").await?;
    }
    Ok(())
}
