//! What the commands for a tree say, ask and keep when objects leave an application.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::data::uid;
use super::fixture::{App, WAIT, has, on_terminal};
use crate::support::manifests::{claim, config_map, documents};
use crate::support::{Servers, Story};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_preview_deletes_data_only_where_the_apply_would,
        a_yes_does_not_cover_data_that_moves_to_another_namespace,
        a_no_about_the_data_of_a_pruned_set_writes_nothing,
    ]
}

/// A tree whose application `giver` has a claim, and whose application `other` has none.
struct Platform {
    app: App,
    top: PathBuf,
}

impl Platform {
    async fn start(servers: &Servers) -> Result<Self> {
        let app = App::start(servers).await?;
        let top = app.bed.dir().join("platform");
        fs::create_dir(&top)?;
        let shared = format!(
            "tree: platform\nall-clusters: true\ntarget-namespace: {}\n",
            app.namespace
        );
        fs::write(top.join("muster.yaml"), shared)?;
        let platform = Self { app, top };
        platform.write("giver", "", &[config_map("giver", ""), claim("data")])?;
        platform.write("other", "", &[config_map("other", "")])?;
        platform.exits(0, &format!("apply {WAIT}")).await?;
        Ok(platform)
    }

    fn write(&self, name: &str, keys: &str, manifests: &[Value]) -> Result<()> {
        let folder = self.top.join(name);
        fs::create_dir_all(&folder)?;
        fs::write(folder.join("muster.yaml"), keys)?;
        Ok(fs::write(folder.join("all.yaml"), documents(manifests))?)
    }

    async fn exits(&self, code: i32, line: &str) -> Result<String> {
        let line = format!("{line} -f {}", self.top.display());
        self.app.bed.exits(code, &line, "").await
    }
}

async fn a_preview_deletes_data_only_where_the_apply_would(servers: Arc<Servers>) -> Result<()> {
    let platform = Platform::start(&servers).await?;
    platform.write("giver", "", &[config_map("giver", "")])?;
    for (code, line) in [(1, "diff"), (0, "apply --dry-run")] {
        let printed = platform.exits(code, line).await?;
        has(&printed, &["/data: keep, because it holds data", "--yes"])?;
        let printed = platform.exits(code, &format!("{line} --yes")).await?;
        has(&printed, &["/data: delete"])?;
        ensure!(!printed.contains("--removal"), "{printed}");
    }
    Ok(())
}

async fn a_yes_does_not_cover_data_that_moves_to_another_namespace(
    servers: Arc<Servers>,
) -> Result<()> {
    let platform = Platform::start(&servers).await?;
    let (bed, data) = (&platform.app.bed, platform.app.live(&claim("data")));
    let before = uid(&data).await?;
    bed.kubectl("create namespace elsewhere", "").await?;
    platform.write("giver", "", &[config_map("giver", "")])?;
    // The cluster never gets the gainer, as after a failure in an earlier stage.
    bed.exits(0, "rollout pause other", "").await?;
    platform.write("other", "", &[config_map("other", "changed")])?;
    let keys = "namespace: elsewhere\ndepends-on: default/other\n";
    platform.write("gainer", keys, &[claim("data")])?;
    let printed = platform.exits(0, "apply --yes").await?;
    ensure!(!printed.contains("deleting this data"), "{printed}");
    bed.exits(0, "rollout status giver --timeout 2m", "")
        .await?;
    ensure!(uid(&data).await? == before);
    Ok(())
}

async fn a_no_about_the_data_of_a_pruned_set_writes_nothing(servers: Arc<Servers>) -> Result<()> {
    let platform = Platform::start(&servers).await?;
    fs::remove_dir_all(platform.top.join("giver"))?;
    platform.write("other", "", &[config_map("other", "changed")])?;
    let bed = &platform.app.bed;
    let line = format!("$MUSTER apply --prune -f {}", platform.top.display());
    let (code, printed) = on_terminal(bed, &line, "y\nn\n").await?;
    has(&printed, &["Delete this data?", "nothing was changed"])?;
    ensure!(code == Some(1), "{printed}");
    let generation = "get mwrs other -o jsonpath={.metadata.generation}";
    ensure!(bed.kubectl(generation, "").await? == "1", "{printed}");
    Ok(())
}
