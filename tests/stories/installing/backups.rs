//! The commands of `docs/backup.md` for a hub on a machine.

use std::sync::Arc;

use anyhow::{Result, ensure};

use crate::support::bed::Bed;
use crate::support::docs::{Shell, section};
use crate::support::manifests::{config_map, documents};
use crate::support::{Driver, Servers, Story};

pub(crate) fn stories() -> Vec<Story> {
    once![a_backup_with_the_ca_replaces_a_lost_data_directory]
}

async fn a_backup_with_the_ca_replaces_a_lost_data_directory(servers: Arc<Servers>) -> Result<()> {
    let mut bed = Bed::start(&servers, Driver::Kube).await?;
    let namespace = bed.cluster().namespace().await?;
    let apply =
        format!("apply app -f - --all-clusters --target-namespace {namespace} --wait --timeout 2m");
    let release = |text| documents(&[config_map("app", text)]);
    bed.exits(0, &apply, &release("first")).await?;
    let shell = Shell::new(bed.dir(), &servers.kubectl()?, bed.hub_file())?
        .with("hub.toml", "hub/muster.toml");
    let page = |heading| section("docs/backup.md", heading).map(|it| it.lines());

    let unprotected = shell.run(&["muster backup open --config hub.toml"]);
    ensure!(unprotected.await.is_err() && !bed.dir().join("open").exists());
    shell.run(&page("Take a backup")?).await?;
    let backup = std::fs::read(bed.dir().join("hub.backup"))?;
    ensure!(!String::from_utf8_lossy(&backup).contains("PRIVATE KEY"));

    bed.stop_hub().await?;
    let kubeconfig = std::fs::read(bed.hub_file())?;
    std::fs::remove_dir_all(bed.dir().join("data"))?;
    shell.run(&page("Restore a backup")?).await?;
    bed.start_hub().await?;
    std::fs::write(bed.hub_file(), kubeconfig)?;
    bed.exits(0, &apply, &release("second")).await?;
    let history = bed.exits(0, "rollout history app", "").await?;
    ensure!(history.lines().any(|it| it.starts_with(" 2 ")), "{history}");
    Ok(())
}
