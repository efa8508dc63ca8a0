//! An application of our own, and ways to look at what a set has delivered.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use crate::support::bed::{Bed, EDGE, HubKind, Setup};
use crate::support::live::{LIMIT, Live};
use crate::support::manifests::{collection, documents};
use crate::support::muster::PROGRAM;
use crate::support::{Servers, eventually};

/// The flags of an apply that must roll out.
pub(super) const WAIT: &str = "--wait --timeout 2m";

/// The set `app` on a bed, with a namespace of its own.
pub(super) struct App {
    pub(super) bed: Bed,
    pub(super) namespace: String,
}

impl App {
    pub(super) async fn start(servers: &Servers) -> Result<Self> {
        Self::start_on(servers, HubKind::Embedded).await
    }

    pub(super) async fn start_on(servers: &Servers, hub: HubKind) -> Result<Self> {
        let setup = Setup {
            hub,
            agent_settings: "feedback.poll_interval = '1s'",
            ..Setup::default()
        };
        let bed = Bed::start(servers, setup).await?;
        let namespace = bed.cluster().namespace().await?;
        Ok(Self { bed, namespace })
    }

    pub(super) async fn apply(&self, flags: &str, manifests: &[Value]) -> Result<()> {
        let target = format!("--all-clusters --target-namespace {}", self.namespace);
        let line = format!("apply app -f - {target} {flags}");
        self.bed.exits(0, &line, &documents(manifests)).await?;
        Ok(())
    }

    /// Returns the object of a manifest.
    pub(super) fn live(&self, manifest: &Value) -> Live {
        let name = manifest["metadata"]["name"].as_str().unwrap_or_default();
        self.bed.live(&collection(manifest, &self.namespace), name)
    }

    /// Waits until the cluster's works satisfy `wanted`.
    pub(super) async fn works(&self, what: &str, wanted: impl Fn(&[Value]) -> bool) -> Result<()> {
        let path =
            format!("/apis/work.open-cluster-management.io/v1/namespaces/{EDGE}/manifestworks");
        let hub = self.bed.hub_rest().await?;
        eventually(LIMIT, &format!("the works to {what}"), || async {
            let list = hub.get(&path).await?.ok()?;
            let works = list["items"].as_array().context("no items")?;
            let states = works.iter().map(|it| &it["status"]["conditions"]);
            ensure!(wanted(works), "{}", states.cloned().collect::<Value>());
            Ok(())
        })
        .await
    }
}

/// Renders `shop.yaml`. From 260,000 bytes of padding on, each CRD needs a work of its own.
pub(super) fn shop(unique: &str, version: &str, image: &str, padding: usize) -> String {
    include_str!("shop.yaml")
        .replace("UNIQUE", unique)
        .replace("VERSION", version)
        .replace("IMAGE", image)
        .replace(
            "description: PADDING",
            &format!("description: a{}", "x".repeat(padding)),
        )
}

pub(super) fn has(text: &str, expected: &[&str]) -> Result<()> {
    for part in expected {
        ensure!(text.contains(part), "no {part:?} in:\n{text}");
    }
    Ok(())
}

/// Returns the API path of each object that the works of the controlled cluster report.
pub(super) async fn delivered(bed: &Bed) -> Result<Vec<String>> {
    let works = format!("/apis/work.open-cluster-management.io/v1/namespaces/{EDGE}/manifestworks");
    let works = bed.hub_rest().await?.get(&works).await?.ok()?;
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    let entries = items(&works["items"]).into_iter();
    let entries = entries.flat_map(|it| items(&it["status"]["resourceStatus"]["manifests"]));
    let paths = entries.map(|entry| {
        let [group, version, namespace, resource, name] =
            ["group", "version", "namespace", "resource", "name"]
                .map(|field| entry["resourceMeta"][field].as_str().unwrap_or_default());
        let root = if group.is_empty() { "/api" } else { "/apis/" };
        let scope = if namespace.is_empty() {
            ""
        } else {
            "/namespaces/"
        };
        format!("{root}{group}/{version}{scope}{namespace}/{resource}/{name}")
    });
    Ok(paths.collect())
}

/// Returns those of the paths that exist.
pub(super) async fn existing(bed: &Bed, paths: &[String]) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for path in paths {
        if bed.cluster().rest().get(path).await?.code != 404 {
            found.push(path.clone());
        }
    }
    Ok(found)
}

/// Returns what the agent writes to its cluster within `time`, once it has recorded the last pass.
pub(super) async fn idle_writes(bed: &Bed, time: Duration) -> Result<Vec<String>> {
    eventually(LIMIT, "the agent to stop writing", || async {
        let writes = writes_within(bed, Duration::from_secs(2)).await?;
        ensure!(writes.is_empty(), "{writes:#?}");
        Ok(())
    })
    .await?;
    writes_within(bed, time).await
}

async fn writes_within(bed: &Bed, time: Duration) -> Result<Vec<String>> {
    let before = bed.writes()?.len();
    tokio::time::sleep(time).await;
    Ok(bed.writes()?.split_off(before))
}

/// Runs a shell command on a terminal at which the user types `answer`.
pub(super) async fn on_terminal(
    bed: &Bed,
    line: &str,
    answer: &str,
) -> Result<(Option<i32>, String)> {
    let mut child = Command::new("script")
        .args(["--quiet", "--return", "--command", line, "/dev/null"])
        .env("SHELL", "/bin/sh")
        .env("MUSTER", PROGRAM)
        .env("KUBECONFIG", bed.hub_file())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .context("failed to start script, of util-linux")?;
    let mut keyboard = child.stdin.take().context("no stdin")?;
    keyboard.write_all(answer.as_bytes()).await?;
    let ended = child.wait_with_output().await?;
    Ok((ended.status.code(), String::from_utf8(ended.stdout)?))
}
