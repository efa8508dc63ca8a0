//! Kills, unusable data directories, and backups.

use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use anyhow::{Result, ensure};
use futures::{StreamExt, stream};
use serde_json::{Value, json};

use super::hub::{Hub, MAPS, flags};
use crate::stories::large_works;
use crate::support::muster::run_to_end;
use crate::support::own_process::OwnProcess;
use crate::support::{Servers, Story, namespaces, unique_name};

pub(super) fn stories() -> Vec<Story> {
    once![
        acknowledged_writes_survive_kills,
        an_unusable_data_directory_is_explained,
        a_backup_can_be_restored_and_applied
    ]
}

async fn acknowledged_writes_survive_kills(servers: Arc<Servers>) -> Result<()> {
    let dir = servers.new_dir(&unique_name("killed"))?;
    let mut acknowledged: Vec<Value> = Vec::new();
    for (release, writes_until_kill) in [1, 7, 40, 150, 23, 0].into_iter().enumerate() {
        let mut hub = Hub::start(&dir, "").await?;
        if release == 0 {
            large_works::create(&hub.cluster.rest()).await?;
        } else {
            large_works::are_whole(&hub.cluster.rest(), release - 1).await?;
            large_works::change(&hub.cluster.rest(), release).await?;
        }
        let stored = hub.get(MAPS).await?["items"].take();
        for metadata in &acknowledged {
            ensure!(
                stored
                    .as_array()
                    .into_iter()
                    .flatten()
                    .any(|map| map["metadata"] == *metadata),
                "lost {metadata}"
            );
        }
        let (rest, map) = (
            hub.cluster.rest(),
            json!({"metadata": {"generateName": "map-"}}),
        );
        let mut writes = stream::repeat_with(|| rest.post(MAPS, &map)).buffer_unordered(16);
        for _ in 0..writes_until_kill {
            if let Some(answer) = writes.next().await {
                acknowledged.push(answer?.created()?["metadata"].take());
            }
        }
        hub.process.kill().await?;
    }
    Ok(())
}

async fn an_unusable_data_directory_is_explained(servers: Arc<Servers>) -> Result<()> {
    let dir = servers.new_dir(&unique_name("unusable"))?;
    let mut hub = Hub::start(&dir, "").await?;
    let start = |before: &[&str]| OwnProcess::start(before, "hub", &flags(&dir), |command| command);
    let mut next = start(&[])?;
    next.says("another process has it open").await?;
    hub.get(MAPS).await?;
    hub.process.kill().await?;
    next.says("serving the embedded hub API").await?;
    next.kill().await?;

    std::fs::write(dir.join("pki/token"), "a\nb")?;
    let mut rejected = start(&[])?;
    rejected.says("it must hold one token").await?;
    rejected.ended().await?;

    namespaces::can_be_made().await?;
    let mount = r#"mount --bind -o ro "$0" "$0" && exec "$@""#;
    let read_only = start(&[
        "unshare",
        "--mount",
        "sh",
        "-c",
        mount,
        &dir.to_string_lossy(),
    ])?;
    read_only.says("Read-only file system").await?;
    ensure!(!read_only.log().contains("damaged"), "{}", read_only.log());
    Ok(())
}

async fn a_backup_can_be_restored_and_applied(servers: Arc<Servers>) -> Result<()> {
    let dir = servers.new_dir(&unique_name("backup"))?;
    let file = dir.join("backup.yaml").display().to_string();
    let muster = async |command: &str, hub: &str| {
        let config = flags(&dir.join(hub));
        run_to_end(
            &command
                .split(' ')
                .chain([&*file, &config[0]])
                .collect::<Vec<_>>(),
        )
        .await
    };
    let (hub, data) = (
        Hub::start(&dir.join("old"), "").await?,
        json!({"odd": "\u{85}\u{7f}\u{2028} # \n---"}),
    );
    hub.kubectl("create namespace zoo").await?;
    let owner = json!({"apiVersion": "v1", "kind": "Namespace", "name": "zoo",
        "uid": hub.get("/api/v1/namespaces/zoo").await?["metadata"]["uid"]});
    let map = json!({"metadata": {"name": "a", "ownerReferences": [owner]}, "data": data});
    let mut created = hub
        .cluster
        .rest()
        .post("/api/v1/namespaces/zoo/configmaps", &map)
        .await?
        .created()?;
    let path = "/api/v1/namespaces/zoo/configmaps/a";
    let revisions = "/apis/apps/v1/namespaces/zoo/controllerrevisions";
    let long =
        json!({"metadata": {"name": "a"}, "revision": 1, "data": {"?\":\\".repeat(275): "? "}});
    hub.cluster.rest().post(revisions, &long).await?.created()?;

    let ended = muster("backup --plain", "old").await?;
    ensure!(ended.code == Some(0), "{ended:?}");
    let ended = muster("restore", "old").await?;
    ensure!(
        ended.code == Some(1) && ended.stderr.contains("move it away"),
        "{ended:?}"
    );
    let ended = muster("restore", "new").await?;
    ensure!(ended.code == Some(0), "{ended:?}");
    for (name, mode) in [
        ("backup.yaml", 0o600),
        ("new", 0o700),
        ("new/hub.redb", 0o600),
    ] {
        ensure!(
            dir.join(name).metadata()?.permissions().mode() & 0o777 == mode,
            "{name}"
        );
    }
    let new = Hub::start(&dir.join("new"), "").await?;
    let mut restored = new.get(path).await?;
    ensure!(
        restored["metadata"]["resourceVersion"].take()
            != created["metadata"]["resourceVersion"].take()
    );
    ensure!(restored == created, "{restored}");

    let other = Hub::start(&dir.join("other"), "").await?;
    other
        .kubectl(&format!("apply --server-side --force-conflicts -f {file}"))
        .await?;
    ensure!(other.get(path).await?["data"] == data);
    for hub in [new, other] {
        ensure!(hub.get(&format!("{revisions}/a")).await?["data"] == long["data"]);
    }

    let text = std::fs::read_to_string(&file)?;
    std::fs::write(&file, text.rsplit_once("--- #").unwrap_or_default().0)?;
    let ended = muster("restore", "cut").await?;
    ensure!(
        ended.stderr.contains("truncated") && !dir.join("cut/hub.redb").exists(),
        "{ended:?}"
    );
    Ok(())
}
