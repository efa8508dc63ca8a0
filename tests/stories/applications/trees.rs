//! What the commands for a tree say, ask and keep when objects leave an application.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::data::uid;
use super::fixture::{App, WAIT, has, on_terminal};
use crate::support::live::{LIMIT, Live};
use crate::support::manifests::{claim, config_map, deployment, documents};
use crate::support::{Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    once![
        a_preview_deletes_data_only_where_the_apply_would,
        a_yes_does_not_cover_data_that_moves_to_another_namespace,
        a_no_about_the_data_of_a_pruned_set_writes_nothing,
        moved_objects_outlast_the_rollback_of_the_application_that_gains_them,
        a_deleted_application_waits_for_the_one_that_has_failed_to_gain_its_object,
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

    /// Applies one application, with its ConfigMap and these manifests.
    async fn ship(&self, name: &str, flags: &str, manifests: &[Value]) -> Result<()> {
        let mut all = vec![config_map(name, "")];
        all.extend_from_slice(manifests);
        self.write(name, "", &all)?;
        let line = format!("apply -f {} {flags}", self.top.join(name).display());
        self.app.bed.exits(0, &line, "").await?;
        Ok(())
    }

    /// Waits until `muster kept` lists an object of an application, or until it no longer does.
    async fn lists(&self, name: &str, object: &str, is_kept: bool) -> Result<()> {
        let line = format!("kept {name}");
        eventually(LIMIT, "the list of kept objects", || async {
            let printed = self.app.bed.exits(0, &line, "").await?;
            ensure!(printed.contains(object) == is_kept, "{printed}");
            Ok(())
        })
        .await
    }
}

/// Waits until an object belongs to so many works.
async fn has_works(object: &Live, count: usize) -> Result<()> {
    let has_count = |live: &Value| {
        let owners = live["metadata"]["ownerReferences"].as_array();
        let owners = owners.into_iter().flatten();
        let works = owners.filter(|it| it["kind"] == "AppliedManifestWork");
        works.count() == count
    };
    object.is(&format!("in {count} works"), has_count).await?;
    Ok(())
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

async fn moved_objects_outlast_the_rollback_of_the_application_that_gains_them(
    servers: Arc<Servers>,
) -> Result<()> {
    let platform = Platform::start(&servers).await?;
    // The giver drops one before the rollback, and one after it, as in a later stage.
    let [early, late] = ["moved-early", "moved-late"].map(|it| config_map(it, "a"));
    let (data, broken) = (claim("data"), deployment("web", "unready:2"));
    let [first, second, web] = [&early, &late, &broken].map(|it| platform.app.live(it));
    let giving = [data, late.clone(), early.clone()];
    let gaining = [early, late, broken];
    platform.ship("giver", WAIT, &giving).await?;
    let before = [uid(&first).await?, uid(&second).await?];

    platform.ship("other", "", &gaining).await?;
    has_works(&first, 2).await?;
    web.appears().await?;
    platform.ship("giver", WAIT, &giving[..2]).await?;
    has_works(&first, 1).await?;
    platform.app.bed.exits(0, "rollout abort other", "").await?;
    web.disappears().await?;
    ensure!(uid(&first).await? == before[0]);
    platform.lists("other", "moved-early", true).await?;

    has_works(&second, 1).await?;
    platform.ship("giver", WAIT, &giving[..1]).await?;
    platform.lists("giver", "moved-late", true).await?;

    platform.ship("other", WAIT, &gaining[..2]).await?;
    ensure!([uid(&first).await?, uid(&second).await?] == before);
    platform.lists("other", "moved-early", false).await?;
    platform.lists("giver", "moved-late", false).await?;
    platform.ship("other", WAIT, &[]).await?;
    first.disappears().await?;
    second.disappears().await
}

async fn a_deleted_application_waits_for_the_one_that_has_failed_to_gain_its_object(
    servers: Arc<Servers>,
) -> Result<()> {
    let platform = Platform::start(&servers).await?;
    let gaining = [config_map("giver", ""), deployment("web", "unready:2")];
    let [moved, web] = gaining.each_ref().map(|it| platform.app.live(it));
    let (bed, before) = (&platform.app.bed, uid(&moved).await?);
    platform.ship("other", "", &gaining).await?;
    web.appears().await?;
    bed.exits(0, "rollout abort other", "").await?;
    web.disappears().await?;
    eventually(LIMIT, "the work to report its rollback", || async {
        let line = "get manifestworks -A -o jsonpath={.items[*].status}";
        let reported = bed.kubectl(line, "").await?;
        ensure!(!reported.contains("Deployment"), "{reported}");
        Ok(())
    })
    .await?;

    bed.exits(0, "delete giver --wait=false", "").await?;
    eventually(LIMIT, "the removal to wait", || async {
        let message = bed.kubectl("get mwrs giver -o jsonpath={.status.message}", "");
        has(&message.await?, &["waits for set default/other"])
    })
    .await?;
    platform.ship("other", WAIT, &gaining[..1]).await?;
    has_works(&moved, 1).await?;
    ensure!(uid(&moved).await? == before);
    Ok(())
}
