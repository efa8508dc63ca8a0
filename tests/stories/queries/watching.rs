//! `muster get --watch`.

use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use serde_json::json;
use tokio::process::{Child, Command};

use super::fixture::{has, map, nothing_is_left, start};
use crate::stories::teams::fixture::Site;
use crate::support::Driver;
use crate::support::bed::{EDGE, HubKind, Setup};
use crate::support::live::LIMIT;
use crate::support::muster::{Muster, PROGRAM};
use crate::support::{Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    let mut stories = on_each_driver![a_watch_stays_under_the_cap_and_ends_with_its_command];
    stories.extend(once![another_hub_takes_over_a_watch]);
    stories
}

/// A command that watches the story's ConfigMaps.
struct Watch {
    child: Child,
    output: PathBuf,
}

impl Watch {
    fn start(site: &Site) -> Result<Self> {
        let output = site.bed.dir().join("watch.out");
        let file = File::create(&output)?;
        let line = "get cm --clusters all --watch --timeout 2m -o custom-columns=TEXT:.data.text";
        let child = Command::new(PROGRAM)
            .args(line.split(' '))
            .args(["-n", &site.namespace, "--kubeconfig"])
            .arg(site.bed.hub_file())
            .stdout(file.try_clone()?)
            .stderr(file)
            .kill_on_drop(true)
            .spawn()?;
        Ok(Self { child, output })
    }

    async fn prints(&self, parts: &[&str]) -> Result<()> {
        eventually(LIMIT, "the watch to print", || async {
            has(&std::fs::read_to_string(&self.output)?, parts)
        })
        .await
    }

    /// Changes the ConfigMap, and waits until that is printed.
    async fn sees(&self, site: &Site, text: &str) -> Result<()> {
        let change = json!({"data": {"text": text}});
        site.on_edge("configmaps", "a").merge(change).await?;
        self.prints(&[text]).await
    }

    async fn interrupt(mut self) -> Result<()> {
        let pid = self.child.id().context("the watch has ended")?.to_string();
        Command::new("kill").args(["-INT", &pid]).status().await?;
        let status = self.child.wait().await?;
        let output = std::fs::read_to_string(&self.output)?;
        ensure!(status.success(), "{status}: {output}");
        Ok(())
    }
}

async fn a_watch_stays_under_the_cap_and_ends_with_its_command(
    servers: Arc<Servers>,
    driver: Driver,
) -> Result<()> {
    const LENT: &str = "muster_watches_lent";
    let mut site = start(&servers, driver.into()).await?;
    let object = site.on_edge("configmaps", "a");
    object.create(&map("a", "first")).await?;
    let watch = Watch::start(&site)?;
    watch.prints(&["ADDED", "edge", "first"]).await?;
    site.bed.agent(EDGE)?.metric_is(LENT, "", 1.0).await?;
    watch.sees(&site, "second").await?;
    watch.interrupt().await?;
    site.bed.agent(EDGE)?.metric_is(LENT, "", 0.0).await?;

    site.bed.stop_agent(EDGE).await?;
    site.bed.agent_settings += "\nwatch.max_watches = 0";
    site.bed.start_agent(EDGE).await?;
    let watch = Watch::start(&site)?;
    watch.prints(&["second", "so it is polled"]).await?;
    watch.sees(&site, "third").await?;
    object.delete().await?;
    watch.prints(&["MODIFIED", "DELETED"]).await?;
    site.bed.agent(EDGE)?.metric_is(LENT, "", 0.0).await?;
    watch.interrupt().await?;
    nothing_is_left(&site).await
}

async fn another_hub_takes_over_a_watch(servers: Arc<Servers>) -> Result<()> {
    let setup = Setup {
        hub: HubKind::Kubernetes,
        hub_settings: "hub.lease_namespace = 'default'\nhub.lease_duration = '20s'\n\
                       hub.lease_renew_deadline = '17s'\nhub.lease_retry_period = '1s'",
        ..Setup::default()
    };
    let mut site = start(&servers, setup).await?;
    let dir = site.bed.dir().join("standby");
    let _standby = Muster::start(&dir, "hub", &site.bed.hub_settings).await?;
    let object = site.on_edge("configmaps", "a");
    object.create(&map("a", "first")).await?;
    let watch = Watch::start(&site)?;
    watch.prints(&["first"]).await?;
    site.bed.stop_hub().await?;
    watch.sees(&site, "second").await?;
    watch.interrupt().await?;
    nothing_is_left(&site).await
}
