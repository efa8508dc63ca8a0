//! A fleet with a canary, and ways to look at its set.

use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::stories::rollouts::rollout::{Fleet, placement, set};
use crate::support::{World, eventually};

pub(super) const LIMIT: Duration = Duration::from_secs(60);
const MANIFEST: &str = "/spec/manifestWorkTemplate/workload/manifests/0";
/// In the order of a rollout.
const CLUSTERS: [&str; 3] = ["a", "b", "simulated"];

/// Starts a fleet in which `a` is the group `canary`, and the others are the next group.
pub(super) async fn fleet(world: &World, settings: &str) -> Result<Fleet> {
    let clusters = "[[clusters]]\nname = \"a\"\nsimulated = true\n\
        labels = { canary = \"true\", region = \"eu\" }\n\
        [[clusters]]\nname = \"b\"\nsimulated = true\nlabels = { region = \"us\" }";
    let fleet = Fleet::with(world, clusters, settings).await?;
    let mut placement = placement();
    placement["spec"] = json!({"decisionStrategy": {"groupStrategy": {"decisionGroups": [
        {"groupName": "canary", "groupClusterSelector": {
            "labelSelector": {"matchLabels": {"canary": "true"}}}}]}}});
    fleet.create(&placement).await?;
    Ok(fleet)
}

/// Returns a set that rolls one manifest out one cluster at a time, with more fields in its spec.
pub(super) fn guarded(manifest: &Value, options: &Value) -> Value {
    let mut set = set(&json!([manifest]));
    set["spec"]["placementRefs"][0]["rolloutStrategy"] = json!({"type": "Progressive",
        "progressive": {"maxConcurrency": 1, "mandatoryDecisionGroups": [{"groupName": "canary"}]}});
    for (field, value) in options.as_object().into_iter().flatten() {
        set["spec"][field] = value.clone();
    }
    set
}

impl Fleet {
    /// Waits until a condition of the set's current generation has this reason and text. Returns the
    /// set.
    pub(super) async fn reaches(&self, type_: &str, reason: &str, text: &str) -> Result<Value> {
        eventually(
            LIMIT,
            &format!("{type_} with {reason} and {text:?}"),
            || async {
                let set = self.get(&["mwrs", "web"]).await?;
                let status = &set["status"];
                let mut all = status["conditions"].as_array().into_iter().flatten();
                let found = all.any(|it| {
                    let message = it["message"].as_str().unwrap_or_default();
                    it["type"] == type_ && it["reason"] == reason && message.contains(text)
                });
                ensure!(
                    found && status["observedGeneration"] == set["metadata"]["generation"],
                    "{status}"
                );
                Ok(set)
            },
        )
        .await
    }

    pub(super) async fn is_ready(&self) -> Result<Value> {
        self.reaches("Ready", "AllClustersAvailable", "3/3").await
    }

    /// Returns a field of each cluster's work, or null.
    pub(super) async fn each(&self, pointer: &str) -> Result<Value> {
        let works = self.get(&["manifestworks", "-A"]).await?;
        let works = works["items"].as_array().cloned().unwrap_or_default();
        let field = |cluster| {
            let work = works
                .iter()
                .find(|it| it["metadata"]["namespace"] == cluster);
            work.and_then(|it| it.pointer(pointer)).cloned()
        };
        Ok(json!(CLUSTERS.map(field)))
    }

    pub(super) async fn each_has(&self, pointer: &str, expected: Value) -> Result<()> {
        let found = self.each(pointer).await?;
        ensure!(found == expected, "{pointer}: {found}");
        Ok(())
    }

    pub(super) async fn roll_to(&self, manifest: Value) -> Result<()> {
        self.patch(
            "web",
            &json!([{"op": "replace", "path": MANIFEST, "value": manifest}]),
        )
        .await
    }

    pub(super) async fn put(&self, path: &str, value: Value) -> Result<()> {
        self.patch("web", &json!([{"op": "add", "path": path, "value": value}]))
            .await
    }

    /// Runs `muster` with these words, checks its exit code, and returns all that it printed.
    pub(super) async fn exits(&self, code: i32, line: &str) -> Result<String> {
        let ended = self.run(&line.split(' ').collect::<Vec<_>>()).await?;
        ensure!(ended.code == Some(code), "{line}: {ended:?}");
        Ok(ended.stdout + &ended.stderr)
    }

    pub(super) async fn prints(&self, code: i32, line: &str, expected: &str) -> Result<()> {
        let printed = self.exits(code, line).await?;
        ensure!(printed.contains(expected), "{line}: {printed}");
        Ok(())
    }
}
