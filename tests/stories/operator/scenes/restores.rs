//! A backup has an earlier release of one set, has a set that was deleted since, and lacks a third.

use anyhow::{Result, ensure};
use serde_json::Value;

use super::stage::Stage;
use crate::stories::operator::plan::AWAY;
use crate::stories::operator::release;
use crate::support::bed::EDGE;
use crate::support::manifests::{claim, config_map, deployment};

const DELETED: &str = "forum";
const ADDED: &str = "chat";

fn application(version: &str) -> [Value; 3] {
    let settings = config_map(&format!("settings-{version}"), version);
    [release::server("web"), claim("store"), settings]
}

pub(super) async fn before_backup(stage: &mut Stage<'_>) -> Result<()> {
    stage.install(&application("1"), "").await?;
    stage.turn_to(DELETED);
    stage.install(&[release::server("web")], "").await
}

pub(super) async fn after_backup(stage: &mut Stage<'_>) -> Result<()> {
    // An uninstall of the hub that an agent has not confirmed leaves the sets paused.
    for set in [stage.set, DELETED] {
        Box::pin(stage.session.on_set("rollout resume SET", set)).await?;
    }
    stage.install(&application("2"), "").await?;
    stage.turn_to(ADDED);
    stage.install(&application("1"), "").await?;
    stage.turn_to(DELETED);
    // The hub may have been uninstalled since, which has let the objects go.
    stage
        .install(&[release::server("web")], "--take-over")
        .await?;
    stage.command("delete SET --timeout 2m").await?;
    ensure!(!stage.session.runs(DELETED), "failed to delete {DELETED}");
    Ok(())
}

/// The hold ends with a user's decision. A failed release is none.
pub(super) async fn after_restore(stage: &mut Stage<'_>) -> Result<()> {
    let has_returned = stage.session.runs(DELETED);
    let (fails, is_sent_back) = stage.one_of([(true, false), (false, true), (false, false)]);
    if fails {
        let broken = [&application("3")[..], &[deployment("next", "missing:1")]].concat();
        let flags = "--progress-deadline 2s --wait --timeout 6s";
        stage.attempt(&broken, flags).await?;
    } else if is_sent_back {
        stage.command("rollout approve SET --restore").await?;
        let first = stage.session.first_apply(stage.set);
        for cluster in [EDGE, AWAY] {
            (stage.session)
                .until_running(cluster, stage.set, first)
                .await?;
        }
    }
    stage.install(&application("4"), "").await?;
    ensure!(!has_returned, "the deleted set {DELETED} runs again");
    Ok(())
}
