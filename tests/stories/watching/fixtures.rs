//! Fixtures for the stories in this directory.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::support::agent::Agent;
use crate::support::live::LIMIT;
use crate::support::works::{condition, manifest, manifests, shows, values};
use crate::support::{World, eventually};

pub(super) const SYNCED: &str = "StatusFeedbackSynced";

pub(super) const NO_POLL: &str = "--status-sync-interval=1h";

/// An agent that does not poll as long as a story lasts.
pub(super) async fn watching(world: &World) -> Result<Agent> {
    Agent::start_with(world, &[NO_POLL]).await
}

/// A rule with a path for each name.
pub(super) fn paths(paths: &[(&str, &str)]) -> Value {
    let paths: Vec<_> = paths
        .iter()
        .map(|(name, path)| json!({"name": name, "path": path}))
        .collect();
    json!([{"type": "JSONPaths", "jsonPaths": paths}])
}

/// The option that has an object watched for these paths.
pub(super) fn watched(
    agent: &Agent,
    group: &str,
    resource: &str,
    name: &str,
    read: &[(&str, &str)],
) -> Value {
    let config = json!({"feedbackScrapeType": "Watch", "feedbackRules": paths(read)});
    agent.configure(group, resource, name, config)
}

/// A work's spec with options.
pub(super) fn spec(objects: impl Into<Vec<Value>>, configs: impl Into<Vec<Value>>) -> Value {
    let mut spec = manifests(objects);
    spec["manifestConfigs"] = Value::from(configs.into());
    spec
}

/// A config map that is watched for its value `v`.
pub(super) fn map(agent: &Agent, name: &str, value: &str) -> Value {
    let object = agent.config_map(name, json!({"v": value}));
    spec(
        [object],
        [watched(agent, "", "configmaps", name, &[("v", ".data.v")])],
    )
}

/// Waits until the first manifest of a work reports exactly these values.
pub(super) async fn reports(agent: &Agent, work: &str, expected: &[Value]) -> Result<Value> {
    let what = format!("work {work} to report {expected:?}");
    eventually(LIMIT, &what, || async {
        let work = agent.work(work).get().await?;
        let seen = values(&work, 0);
        ensure!(
            seen.as_array().is_some_and(|seen| seen == expected),
            "{seen}"
        );
        Ok(work)
    })
    .await
}

/// Waits until the first manifest reports this about its watch. A fallback is never an error.
pub(super) async fn says(
    agent: &Agent,
    work: &str,
    wanted: impl Fn(&str) -> bool,
) -> Result<String> {
    eventually(
        LIMIT,
        &format!("work {work} to say how it is watched"),
        || async {
            let work = agent.work(work).get().await?;
            shows(&work, SYNCED, "T")?;
            let synced = condition(&manifest(&work, 0)["conditions"], SYNCED);
            let message = synced.and_then(|synced| synced["message"].as_str());
            let message = message.unwrap_or_default().to_owned();
            ensure!(wanted(&message), "{message:?}");
            Ok(message)
        },
    )
    .await
}
