//! Checks that an action works if and only if the hub offers it.

use anyhow::{Result, ensure};
use serde_json::Value;

use super::site::Site;
use super::terminal::Terminal;
use super::version::NAME;

/// The actions that some states of a set rule out, as the dashboard names them.
const ACTIONS: [&str; 6] = [
    "approve",
    "abort",
    "retry",
    "undo",
    "approve-removal",
    "abort-removal",
];

/// Returns the actions that the hub offers.
pub(super) async fn read(site: &Site) -> Result<Vec<&'static str>> {
    let overview: Value = serde_json::from_str(&site.hub()?.get("/dashboard/overview").await?.1)?;
    let offers =
        overview["actors"]["ReplicaSetAggregator"][0]["state"]["view"]["offers"].as_array();
    let is_offered = |name: &&str| offers.into_iter().flatten().any(|it| it["action"] == *name);
    Ok(ACTIONS.into_iter().filter(is_offered).collect())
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
    let line = format!("muster rollout {} {NAME}", action.replace('-', " --"));
    let (before, ended) = (orders().await?, terminal.run(&line).await?);
    let has_worked = ended.code == Some(0) && orders().await? != before;
    ensure!(
        has_worked == offered.contains(&action),
        "the hub offers {offered:?}, but {line}: {ended:?}"
    );
    Ok(())
}

/// Tries each action that is not offered.
pub(super) async fn try_others(site: &Site, terminal: &Terminal, offered: &[&str]) -> Result<()> {
    for action in ACTIONS.iter().filter(|it| !offered.contains(it)) {
        try_out(site, terminal, action, offered).await?;
    }
    Ok(())
}
