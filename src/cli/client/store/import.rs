//! Loads a backup into the stores that a hub's settings name.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Cursor};
use std::path::Path;

use muster_apiserver::{Backup, BackupEntry, RestoreError, Storage};
use muster_yaml::documents;

use super::kinds::{kinds, resource};
use super::recreate::Recreation;
use crate::runtime::{self, crds};
use crate::settings::{HubApi, Settings};

const WORKS: &str = "manifestworks.work.open-cluster-management.io";
const SETS: &str = "manifestworkreplicasets.work.open-cluster-management.io";

/// Returns a report of what went where.
pub(super) async fn import(
    file: &Path,
    settings: &Settings,
) -> Result<String, Box<dyn std::error::Error + Send + Sync>> {
    let open = || Backup::open(read_text(file)?);
    let is_embedded = settings.hub.api == HubApi::Embedded;
    let (storage, mut report) = (runtime::storage(settings)?, String::new());
    if !is_embedded {
        // Kubernetes has no transactions, so look for damage first.
        let total = open()?.try_fold(0, |total, entry| entry.map(|_| total + 1))?;
        let client = muster_kubeclient::client(runtime::hub_config(settings).await?)?;
        if settings.hub.install_crds {
            crds::create_missing(&client, &crds::of_hub(Some(settings))).await?;
        }
        let mut recreation = Recreation::new(client);
        for kind in kinds() {
            let resource = resource(&kind);
            if storage.is_none() || resource != WORKS {
                let is_of_kind = |entry: &Result<BackupEntry, RestoreError>| {
                    !entry.as_ref().is_ok_and(|entry| entry.resource != resource)
                };
                recreation.add(&kind, open()?.filter(is_of_kind)).await?;
            }
        }
        let (created, existing) = recreation.counts();
        writeln!(
            report,
            "created {created} of {total} objects in Kubernetes; {existing} existed"
        )?;
    }
    if let (Some(storage), Some(dir)) = (storage, &settings.hub.data_dir) {
        let backup = open()?;
        runtime::create_data_dir(dir)?;
        let keep = |entry: &BackupEntry| is_embedded || entry.resource == WORKS;
        // A hub that is running notes the restored sets next.
        let last_sets = runtime::last_sets(dir);
        let count = storage.restore(backup, keep).await?;
        runtime::confirm_store(dir)?;
        match storage {
            Storage::Redb(_) => writeln!(report, "restored {count} objects to {}", dir.display())?,
            _ => writeln!(report, "restored {count} objects to the database")?,
        }
        if is_embedded {
            report += &missing_sets(last_sets, open()?)?;
        }
    }
    Ok(report)
}

/// Streams a file. One with a byte order mark, as Windows saves it, is decoded in memory.
fn read_text(file: &Path) -> io::Result<Box<dyn BufRead + Send>> {
    let mut reader = BufReader::new(File::open(file)?);
    if reader.fill_buf()?.first().is_none_or(u8::is_ascii) {
        return Ok(Box::new(reader));
    }
    let bytes = std::fs::read(file)?;
    let text = documents::decode(&file.to_string_lossy(), &bytes).map_err(io::Error::other)?;
    Ok(Box::new(Cursor::new(text.into_owned())))
}

/// Says which of the sets that the hub last had are not in a backup.
fn missing_sets(
    last: Option<Vec<String>>,
    backup: impl Iterator<Item = Result<BackupEntry, RestoreError>>,
) -> Result<String, RestoreError> {
    const EVICTED: &str =
        "agents evict their objects after agent.eviction_grace, unless you apply them again";
    let Some(last) = last else {
        return Ok(format!(
            "sets that are newer than the backup will be missing; {EVICTED}\n"
        ));
    };
    let mut missing = BTreeSet::from_iter(last);
    for entry in backup {
        let BackupEntry { resource, object } = entry?;
        if resource == SETS {
            let field = |name: &str| object["metadata"][name].as_str().unwrap_or_default();
            missing.remove(&format!("{}/{}", field("namespace"), field("name")));
        }
    }
    if missing.is_empty() {
        return Ok("the backup has all sets that the hub last had\n".to_owned());
    }
    let names = Vec::from_iter(missing).join("\n  ");
    Ok(format!(
        "these sets will be missing; {EVICTED}:\n  {names}\n"
    ))
}
