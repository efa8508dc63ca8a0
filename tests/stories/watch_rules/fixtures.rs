//! Fixtures for the stories in this directory.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::support::agent::Agent;
use crate::support::live::LIMIT;
use crate::support::muster::run_to_end;
use crate::support::{OwnCluster, World, eventually};

/// An agent whose rules write to a file, on a cluster of its own: all agents of a cluster have all
/// its rules.
pub(super) struct RuleFixture {
    pub(super) agent: Agent,
    pub(super) file: PathBuf,
    pub(super) cluster: OwnCluster,
}

pub(super) fn config_map(name: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name},
        "data": {"a": value}})
}

pub(super) fn rule(name: &str, resources: &[&str]) -> Value {
    json!({"apiVersion": "rules.muster.dev/v1alpha1", "kind": "WatchRule",
        "metadata": {"name": name},
        "spec": {"destination": "file", "rules": [{"resources": resources}]}})
}

pub(super) fn sink_of(file: &Path) -> String {
    let path = file.display().to_string();
    format!("[[sinks]]\nname = \"file\"\nkind = \"log\"\npath = {path:?}\n")
}

impl RuleFixture {
    pub(super) async fn new(world: &World) -> Result<Self> {
        Self::with(world, "").await
    }

    /// With more settings.
    pub(super) async fn with(world: &World, more: &str) -> Result<Self> {
        let (hub, cluster) = (world.hub().await?, world.own_cluster().await?);
        let mut agent = Agent::between(world, hub, cluster.cluster().clone(), &[]).await?;
        let file = world
            .dir(&format!("{}-sink", agent.name()))?
            .join("events.log");
        let settings = format!("{}{more}", sink_of(&file));
        agent.set(&settings);
        agent.run().await?;
        Ok(Self {
            agent,
            file,
            cluster,
        })
    }

    /// The settings of its sink.
    pub(super) fn sink(&self) -> String {
        sink_of(&self.file)
    }

    pub(super) async fn kubectl(&self, args: &[&str]) -> Result<String> {
        let args = [&["-n", self.agent.name()], args].concat();
        self.agent.spoke().kubectl(&args).await?.ok()
    }

    pub(super) async fn apply(&self, object: &Value) -> Result<()> {
        let args = [
            "-n",
            self.agent.name(),
            "apply",
            "--server-side",
            "--force-conflicts",
            "-f",
            "-",
        ];
        let spoke = self.agent.spoke();
        spoke
            .kubectl_with_input(&args, &object.to_string())
            .await?
            .ok()?;
        Ok(())
    }

    /// Creates, once the type is served.
    pub(super) async fn create_rule(&self, rule: &Value) -> Result<()> {
        eventually(LIMIT, "the rule to be taken", || async {
            self.apply(rule).await
        })
        .await
    }

    /// Returns the operation, name and value of the events for matching objects.
    pub(super) fn reported(&self, of: &str) -> Result<Vec<String>> {
        let text = match fs::read_to_string(&self.file) {
            Ok(text) => text,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            Err(error) => return Err(error.into()),
        };
        let mut reported = Vec::new();
        for line in text.lines() {
            let line: Value = serde_json::from_str(line).context("a line is no JSON")?;
            let name = line["name"].as_str().context("no name")?;
            if name.contains(of) {
                let operation = line["operation"].as_str().context("no operation")?;
                let value = line["object"]["data"]["a"].as_str().unwrap_or("-");
                reported.push(format!("{operation} {name} {value}"));
            }
        }
        Ok(reported)
    }

    pub(super) async fn reports_that(&self, of: &str, expected: &[&str]) -> Result<()> {
        eventually(LIMIT, &format!("{expected:?} to be reported"), || async {
            let reported = self.reported(of)?;
            ensure!(reported == expected, "{reported:?}");
            Ok(())
        })
        .await
    }

    /// Waits until the rule's line of `kubectl get wr` is this, without its age.
    pub(super) async fn row_is(&self, rule: &str, expected: &str) -> Result<()> {
        eventually(LIMIT, &format!("{rule} to be {expected}"), || async {
            let row = self.kubectl(&["get", "wr", rule, "--no-headers"]).await?;
            let words: Vec<&str> = row.split_whitespace().collect();
            let row = words
                .split_last()
                .map_or(String::new(), |(_, row)| row.join(" "));
            ensure!(row == expected, "{row}");
            Ok(())
        })
        .await
    }

    /// Waits until these metrics are so, each with the labels that its lines must have.
    pub(super) async fn metrics_are(&self, expected: &[(&str, &str, f64)]) -> Result<()> {
        for (metric, label, expected) in expected {
            eventually(LIMIT, &format!("{metric} to be {expected}"), || async {
                let value = self.agent.metric(metric, label).await?;
                ensure!((value - expected).abs() < 0.5, "{label}: {value}");
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Waits until `muster explain rule` begins so.
    pub(super) async fn explains(&self, rule: &str, cause: &str) -> Result<()> {
        let spoke = self.agent.spoke().kubeconfig().display().to_string();
        let namespace = ["-n", self.agent.name(), "--kubeconfig", &spoke];
        eventually(LIMIT, &format!("{rule} to be explained"), || async {
            let said = run_to_end(&[&["explain", "rule", rule][..], &namespace].concat()).await?;
            ensure!(
                said.code == Some(0) && said.stdout.starts_with(cause),
                "{said:?}"
            );
            Ok(())
        })
        .await
    }

    /// Returns the message of the rule's condition.
    pub(super) async fn message_of(&self, rule: &str) -> Result<String> {
        let path = "jsonpath={.status.conditions[0].message}";
        self.kubectl(&["get", "wr", rule, "-o", path]).await
    }

    pub(super) async fn watches(&self) -> Result<f64> {
        self.agent.metric("muster_watches_open", "").await
    }

    /// Watches of these types that the server has open, its own included; only the real one counts
    /// them.
    pub(super) async fn served(&self, types: &[&str]) -> Result<Option<u64>> {
        Ok(match &self.cluster {
            OwnCluster::Real(server) => Some(server.open_watches_of_all(types).await?),
            OwnCluster::Embedded(_) => None,
        })
    }

    /// Waits until there are so manymore watches than `before`, for the agent and the server.
    pub(super) async fn opens(&self, types: &[&str], before: Option<u64>, more: u32) -> Result<()> {
        eventually(LIMIT, &format!("{more} watches"), || async {
            let (open, served) = (self.watches().await?, self.served(types).await?);
            ensure!((open - f64::from(more)).abs() < 0.5, "{open} open");
            let expected = before.map(|before| before + u64::from(more));
            ensure!(served == expected, "{served:?} served, not {expected:?}");
            Ok(())
        })
        .await
    }
}
