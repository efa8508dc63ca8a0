//! Commands that take an application out of a cluster, or seem to.

use anyhow::{Result, ensure};
use serde_json::Value;

use super::stage::Stage;
use crate::stories::operator::census::{DEFINITION, DEPLOYMENT};
use crate::stories::operator::ledger;
use crate::stories::operator::plan::{AWAY, Step};
use crate::stories::operator::release;
use crate::stories::operator::session::CERTAIN_STATUS;
use crate::support::bed::EDGE;
use crate::support::manifests::{annotated, claim, config_map};

fn application() -> [Value; 2] {
    [release::server("web"), claim("store")]
}

/// The objects of another application replace nearly as many.
pub(super) async fn wrong_folder(stage: &mut Stage<'_>) -> Result<()> {
    let folder = |app: &str, maps: usize| {
        let maps = (0..maps).map(|it| config_map(&format!("{app}-{it}"), "a"));
        maps.chain([release::server(app)]).collect::<Vec<_>>()
    };
    stage.install(&folder("web", 5), "").await?;
    let name = stage.name(DEPLOYMENT, "web");
    stage.session.want(|it| it == name)?;
    let maps = stage.one_of([3, 5, 7]);
    stage.attempt(&folder("other", maps), "").await?;
    stage.install(&folder("web", 5), "").await
}

/// A script selects one of the two clusters. The other one keeps the set until an approval.
pub(super) async fn narrower_selection(stage: &mut Stage<'_>) -> Result<()> {
    stage.install(&application(), "").await?;
    let (stays, leaves) = stage.one_of([(EDGE, AWAY), (AWAY, EDGE)]);
    let all = std::mem::replace(&mut stage.selection, format!("-l name={stays}"));
    stage.attempt(&application(), "").await?;
    if stage.one_of([true, false]) {
        stage.take(Step::HubOutage).await?;
        stage.wait().await?;
    }
    if stage.one_of([true, false]) {
        stage.selection = all;
        return stage.install(&application(), "").await;
    }
    stage.approve().await?;
    stage.session.until_running(leaves, stage.set, None).await
}

/// A `--yes` agrees to a selector that matches nothing yet. The labels follow, and one is lost later.
pub(super) async fn cancelled_removal(stage: &mut Stage<'_>) -> Result<()> {
    stage.install(&application(), "").await?;
    if stage.one_of([true, false]) {
        stage.close_windows("--all").await?;
    }
    stage.selection = "-l ring=new".into();
    stage.attempt(&application(), "--yes").await?;
    let label = "kubectl label managedcluster";
    let line = format!("{label} --all ring=new");
    stage.session.must(&line).await?;
    stage.wait().await?;
    stage.catch_up().await?;
    let code = stage.session.on_set(CERTAIN_STATUS, stage.set).await?;
    ensure!(code == Some(0), "the set has not returned: {code:?}");
    stage.wait().await?;
    stage.session.end_consents(None, stage.set)?;

    let line = format!("{label} {} ring-", stage.one_of([EDGE, AWAY]));
    stage.session.must(&line).await?;
    stage.wait().await?;
    stage.approve().await
}

/// A `--yes` agrees to drop a claim. That change is over before it reaches a deferred cluster.
pub(super) async fn cancelled_pruning(stage: &mut Stage<'_>) -> Result<()> {
    stage.install(&application(), "").await?;
    stage.close_windows(AWAY).await?;
    let without = [release::server("web")];
    stage.attempt(&without, "--yes").await?;
    if stage.one_of([true, false]) {
        stage.command("rollout undo SET").await?;
    } else {
        stage.attempt(&application(), "").await?;
    }
    stage.session.end_consents(Some(AWAY), stage.set)?;
    if stage.one_of([true, false]) {
        stage.attempt(&without, "").await?;
        stage.approve().await?;
    } else {
        stage.command("delete SET --wait=false").await?;
    }
    stage.catch_up().await
}

pub(super) async fn suspension(stage: &mut Stage<'_>) -> Result<()> {
    stage.install(&application(), "").await?;
    let cluster = stage.one_of([EDGE, AWAY]);
    let patch = r#"'{"spec": {"hubAcceptsClient": false}}'"#;
    let line = format!("kubectl patch managedcluster {cluster} --type merge -p {patch}");
    stage.session.must(&line).await?;
    stage.wait().await?;
    if stage.one_of([true, false]) {
        stage.attempt(&application(), "").await?;
    }
    stage.session.register(cluster).await?;
    stage.install(&application(), "").await
}

/// The agent is offline, so `delete` can only estimate what stays.
pub(super) async fn offline_preview(stage: &mut Stage<'_>) -> Result<()> {
    let (names, set) = (stage.session.names(), stage.set);
    let objects = [
        release::definition(names, set, &[]),
        annotated(
            release::widget(names, set),
            release::STAMP,
            &format!("{set}/0"),
        ),
        claim("store"),
    ];
    stage.install(&objects, "").await?;
    let definition = format!("{DEFINITION} {}", names.definition(set));
    stage.expect(&[definition]).await?;
    for cluster in [EDGE, AWAY] {
        stage.take(Step::StopAgent(cluster)).await?;
    }
    let line = format!("muster delete {set} --wait=false");
    stage.session.release(set);
    let ended = stage.session.output(&line).await?;
    let kept = ledger::called_kept(&(ended.stdout + &ended.stderr));
    stage
        .session
        .want(|name| kept.iter().any(|it| it == name))?;
    stage.catch_up().await?;
    stage.session.until_running(EDGE, set, None).await?;
    stage.wait().await
}
