//! With a key file, no store has the value of a Secret in its bytes.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Result, ensure};

use super::fixture::{CANARY, Site};
use super::secrets::{has, secret};
use crate::support::bed::{EDGE, Setup};
use crate::support::live::LIMIT;
use crate::support::muster::{Muster, run_to_end};
use crate::support::{Driver, Servers, Story, eventually};

pub(super) fn stories() -> Vec<Story> {
    once![
        files_are_converted_rotated_and_backed_up,
        a_database_is_converted_and_rotated,
    ]
}

const CONVERTED: &str = "all stored objects use the first key";

fn write_keys(file: &Path, keys: &[&str]) -> Result<()> {
    let lines: Vec<_> = keys.iter().map(|it| it.repeat(64)).collect();
    Ok(muster_privatefiles::replace(
        file,
        lines.join("\r\n").as_bytes(),
    )?)
}

/// Returns the files under a path that have a value.
fn leaks(path: &Path) -> Result<Vec<String>> {
    if path.is_dir() {
        let all = std::fs::read_dir(path)?.map(|it| leaks(&it?.path()));
        return Ok(all.collect::<Result<Vec<_>>>()?.concat());
    }
    // A running server removes files.
    let bytes = std::fs::read(path).unwrap_or_default();
    let has = |text: &&str| memchr::memmem::find(&bytes, text.as_bytes()).is_some();
    Ok(Vec::from_iter(
        CANARY.iter().any(has).then(|| path.display().to_string()),
    ))
}

async fn ship(site: &Site, version: &str) -> Result<()> {
    let apply = format!(
        "apply db -f - --all-clusters --target-namespace {} --wait",
        site.namespace
    );
    site.bed
        .exits(0, &apply, &secret(version).to_string())
        .await?;
    has(site, version).await
}

/// Waits until a process has converted its store this often since its start.
async fn has_converted(site: &Site, process: &str, times: usize) -> Result<()> {
    eventually(LIMIT, "the conversion", || async {
        let log = std::fs::read_to_string(site.bed.dir().join(process).join("muster.log"))?;
        ensure!(log.matches(CONVERTED).count() >= times, "{log}");
        Ok(())
    })
    .await
}

async fn files_are_converted_rotated_and_backed_up(servers: Arc<Servers>) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let [keys, works, backup] = ["keys", "works", "backup"].map(|it| dir.path().join(it));
    let setup = Setup {
        agent_settings: &format!("mqtt.data_dir = '{}'\n", works.display()),
        ..Driver::Mqtt.into()
    };
    let mut site = Site::start(&servers, setup).await?;
    ship(&site, "1").await?;
    let (data, file) = (
        site.bed.dir().join("data"),
        site.bed.dir().join("hub/muster.toml"),
    );
    ensure!(
        !leaks(&data)?.is_empty() && !leaks(&works)?.is_empty(),
        "the search finds nothing"
    );
    let muster = async |code, args: &[&str]| {
        let ended = run_to_end(&[args, &["--config", &file.to_string_lossy()]].concat()).await?;
        ensure!(ended.code == Some(code), "muster {args:?}: {ended:?}");
        Ok(ended.stderr)
    };

    write_keys(&keys, &["a"])?;
    let setting = format!("encryption.key_file = '{}'\n", keys.display());
    site.bed.stop_agent(EDGE).await?;
    site.bed.stop_hub().await?;
    site.bed.hub_settings += &setting;
    site.bed.agent_settings += &setting;
    site.bed.start_hub().await?;
    site.bed.start_agent(EDGE).await?;
    for (times, version) in [(1, "2"), (2, "3")] {
        for process in ["hub", EDGE] {
            has_converted(&site, process, times).await?;
        }
        ship(&site, version).await?;
        ensure!([leaks(&data)?, leaks(&works)?].concat() == [""; 0]);
        write_keys(&keys, &["b", "a"])?;
    }
    let target = backup.to_string_lossy();
    muster(0, &["backup", &target]).await?;
    ensure!(leaks(&backup)?.is_empty());

    site.bed.stop_hub().await?;
    write_keys(&keys, &["a"])?;
    let refusal = muster(1, &["hub"]).await?;
    ensure!(
        refusal.contains("which is not in encryption.key_file"),
        "{refusal}"
    );
    std::fs::remove_file(data.join("hub.redb"))?;
    let refusal = muster(1, &["restore", &target]).await?;
    ensure!(refusal.contains("is encrypted with the key"), "{refusal}");
    write_keys(&keys, &["b"])?;
    muster(0, &["restore", &target]).await?;
    site.bed.start_hub().await?;
    site.bed.exits(0, "rollout undo db", "").await?;
    has(&site, "2").await?;
    ensure!(leaks(&data)? == [""; 0]);
    Ok(())
}

async fn a_database_is_converted_and_rotated(servers: Arc<Servers>) -> Result<()> {
    let (database, dir) = (servers.postgres().await?, tempfile::tempdir()?);
    let hub_settings = format!(
        "hub.store = 'postgres://muster@{}/muster'\npostgres.password_file = '{}'\n\
         hub.lease_duration = '6s'\nhub.lease_renew_deadline = '4s'\nhub.lease_retry_period = '500ms'",
        database.address(),
        database.password_file().display()
    );
    let mut site = Site::on(&servers, Setup::default().hub, &hub_settings).await?;
    ship(&site, "1").await?;
    let admin = database.connect("postgres").await?;
    let folder: String = admin.query_one("SHOW data_directory", &[]).await?.get(0);
    let leaks = async || {
        admin.batch_execute("CHECKPOINT").await?;
        leaks(&Path::new(&folder).join("base"))
    };
    ensure!(!leaks().await?.is_empty(), "the search finds nothing");

    let keys = dir.path().join("keys");
    write_keys(&keys, &["a"])?;
    site.bed.stop_hub().await?;
    let setting = format!("encryption.key_file = '{}'\n", keys.display());
    site.bed.hub_settings += &setting;
    site.bed.start_hub().await?;
    for (times, version) in [(1, "2"), (2, "3")] {
        has_converted(&site, "hub", times).await?;
        ship(&site, version).await?;
        let found = leaks().await?;
        ensure!(found.is_empty(), "{found:?}");
        write_keys(&keys, &["b", "a"])?;
    }

    site.bed.stop_hub().await?;
    write_keys(&keys, &["a"])?;
    let hub =
        Muster::start_unready(&site.bed.dir().join("hub"), "hub", &site.bed.hub_settings).await?;
    let is_ready = async |expected, text: &str| {
        eventually(LIMIT, &format!("/readyz to say {expected}"), || async {
            let (code, reason) = hub.get("/readyz").await?;
            ensure!(code == expected && reason.contains(text), "{reason}");
            Ok(())
        })
        .await
    };
    is_ready(503, "which is not in encryption.key_file").await?;
    write_keys(&keys, &["b"])?;
    is_ready(200, "").await?;
    site.bed.exits(0, "rollout undo db", "").await?;
    has(&site, "2").await
}
