//! Checks that an action works if and only if the hub offers it.

use anyhow::{Result, ensure};
use serde_json::Value;

use super::site::Site;
use super::terminal::Terminal;
use super::version::NAME;
use crate::support::eventually;
use crate::support::live::LIMIT;

/// The actions that some states of a set rule out, as the dashboard names them.
const ACTIONS: [&str; 6] = [
    "approve",
    "abort",
    "retry",
    "undo",
    "approve-removal",
    "abort-removal",
];

/// The actions that always change a set if they are offered. An unfreeze does not: it is offered until
/// the works know that a freeze has ended.
const SWITCHES: [&str; 3] = ["pause", "resume", "freeze"];
const UNFREEZE: &str = "unfreeze";

/// Returns the actions that the hub offers.
pub(super) async fn read(site: &Site) -> Result<Vec<&'static str>> {
    among(site, &ACTIONS).await
}

async fn among(site: &Site, actions: &[&'static str]) -> Result<Vec<&'static str>> {
    let overview: Value = serde_json::from_str(&site.hub()?.get("/dashboard/overview").await?.1)?;
    let offers =
        overview["actors"]["ReplicaSetAggregator"][0]["state"]["view"]["offers"].as_array();
    let is_offered = |name: &&str| offers.into_iter().flatten().any(|it| it["action"] == *name);
    Ok(actions.iter().copied().filter(is_offered).collect())
}

/// Runs an action, and checks that it changes the set only if it was offered.
pub(super) async fn try_out(
    site: &Site,
    terminal: &Terminal,
    action: &str,
    offered: &[&str],
) -> Result<()> {
    let orders = async || {
        let set = site.set().await?;
        anyhow::Ok([&set["spec"], &set["metadata"]["annotations"]].map(Value::clone))
    };
    let (verb, flags) = (
        action.replace('-', " --"),
        if action == "freeze" { " --for 1h" } else { "" },
    );
    let line = format!("muster rollout {verb} {NAME}{flags}");
    let (before, ended) = (orders().await?, terminal.run(&line).await?);
    let has_worked = ended.code == Some(0) && orders().await? != before;
    ensure!(
        has_worked == offered.contains(&action),
        "the hub offers {offered:?}, but {line}: {ended:?}"
    );
    Ok(())
}

/// Pauses or resumes the set, and freezes and unfreezes it, as the hub offers.
pub(super) async fn try_switches(site: &Site, terminal: &Terminal) -> Result<()> {
    let is_paused = site.set().await?["metadata"]["annotations"]["muster.dev/paused"] == "true";
    let done = if is_paused { "pause" } else { "resume" };
    let offered = eventually(LIMIT, "the offers to follow the pause", || async {
        let offered = among(site, &SWITCHES).await?;
        ensure!(!offered.contains(&done), "the hub offers {offered:?}");
        Ok(offered)
    })
    .await?;
    for action in &offered {
        try_out(site, terminal, action, &offered).await?;
    }
    if !offered.contains(&"freeze") {
        return Ok(());
    }
    let offered = eventually(LIMIT, "the offers to follow the freeze", || async {
        let offered = among(site, &["freeze", UNFREEZE]).await?;
        ensure!(offered == [UNFREEZE], "the hub offers {offered:?}");
        Ok(offered)
    })
    .await?;
    try_out(site, terminal, UNFREEZE, &offered).await
}

/// Tries each action that is not offered.
pub(super) async fn try_others(site: &Site, terminal: &Terminal, offered: &[&str]) -> Result<()> {
    for action in ACTIONS.iter().filter(|it| !offered.contains(it)) {
        try_out(site, terminal, action, offered).await?;
    }
    if among(site, &[UNFREEZE]).await?.is_empty() {
        try_out(site, terminal, UNFREEZE, offered).await?;
    }
    Ok(())
}
