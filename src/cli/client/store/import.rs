//! Loads a backup into the stores that a hub's settings name.

use std::collections::HashMap;
use std::fmt::Write as _;
use std::path::Path;

use jiff::Timestamp;
use muster_apiserver::{BackupEntry, RestoreError, Storage};
use muster_settings::{HubApi, Settings};
use serde_json::json;

use super::epoch::Epoch;
use super::input::{Error, Input};
use super::kinds::{WORKS, kinds, resource, team_labels};
use super::logins::{Logins, Revocations};
use super::recreate::Recreation;
use super::replaced;
use super::survey::Survey;
use crate::daemon::{self, LastSets, crds, keys, staged_restore};

/// What the flags allow.
#[derive(Debug, Clone, Copy)]
pub(super) struct Mode {
    pub(super) replaces: bool,
    pub(super) is_forced: bool,
}

/// Returns a report of what went where.
pub(super) async fn import(
    file: &Path,
    key_file: Option<&Path>,
    mode: Mode,
    settings: &Settings,
) -> Result<String, Error> {
    let key_file = key_file.or(settings.encryption.key_file.as_deref());
    let dir = settings.hub.data_dir.as_deref();
    let input = Input::new(file, key_file, dir)?;
    let is_embedded = settings.hub.api == HubApi::Embedded;
    let (storage, mut report) = (daemon::storage(settings)?, String::new());
    if !is_embedded {
        if mode.replaces {
            return Err("--replace is for an embedded hub".into());
        }
        // Kubernetes has no transactions, so look for damage first.
        let (mut total, mut teams) = (0, HashMap::new());
        for entry in input.open()?.without_generated_specs() {
            let BackupEntry { resource, object } = entry?;
            if let Some(name) = object["metadata"]["name"]
                .as_str()
                .filter(|_| resource == "namespaces")
            {
                teams.insert(name.to_owned(), team_labels(&object["metadata"]["labels"]));
            }
            total += 1;
        }
        let client = muster_kubeclient::client(daemon::hub_config(settings).await?)?;
        if settings.hub.install_crds {
            crds::create_missing(&client, &crds::of_hub(Some(settings))).await?;
        }
        let (mut recreation, epoch) = (Recreation::new(client, teams), Epoch::new());
        for kind in kinds() {
            let resource = resource(&kind);
            if storage.is_none() || resource != WORKS {
                let is_of_kind = |entry: &Result<BackupEntry, RestoreError>| {
                    !entry.as_ref().is_ok_and(|entry| entry.resource != resource)
                };
                // Kubernetes starts each object at generation 1.
                let mut backup = input.open()?;
                if resource != WORKS {
                    backup = backup.without_generated_specs();
                }
                let entries = backup
                    .filter(is_of_kind)
                    .map(|it| it.map(|it| restored(it, epoch, Some(1))));
                recreation.add(&kind, entries).await?;
            }
        }
        let (created, existing) = recreation.counts();
        writeln!(
            report,
            "created {created} of {total} objects in Kubernetes; {existing} existed"
        )?;
    }
    if let (Some(storage), Some(dir)) = (storage, dir) {
        report += &Box::pin(into_own_store(&input, storage, dir, settings, mode)).await?;
    }
    Ok(report)
}

/// Restores the objects that the hub keeps itself, and its CA.
async fn into_own_store(
    input: &Input,
    storage: Storage,
    dir: &Path,
    settings: &Settings,
    Mode {
        replaces,
        is_forced,
    }: Mode,
) -> Result<String, Error> {
    let (is_embedded, backup) = (settings.hub.api == HubApi::Embedded, input.open()?);
    daemon::create_data_dir(dir)?;
    let draft = tempfile::Builder::new()
        .prefix("restoring")
        .tempdir_in(dir)?;
    // A hub that is running notes the restored sets next.
    let last_sets = LastSets::read(dir);
    let keys = keys::read(settings.encryption.key_file.as_deref())?;
    let is_file = matches!(storage, Storage::Redb(_));
    let identity = input.identity()?;
    // PostgreSQL outlives the data directory, and gives a new one the identity of its store.
    let is_same_hub = (identity.as_ref().map(|it| it.is_of(dir)).transpose()?) == Some(true);
    let keeps_objects = replaces && !is_file;
    let survey = is_embedded.then(|| {
        Survey::take(input.open()?.without_generated_specs(), last_sets).map_err(Error::from)
    });
    let survey = survey.transpose()?;
    if let Some(survey) = survey.as_ref().filter(|_| !is_forced) {
        survey.check_hub(daemon::used_store(dir)?.as_deref())?;
        if !keeps_objects {
            survey.check_agents()?;
        }
    }
    let mut report = String::new();
    if keeps_objects && identity.is_none() {
        return Err(
            "with PostgreSQL, --replace restores only the CA, which this backup lacks".into(),
        );
    } else if keeps_objects {
        report += "left the objects in the database as they are\n";
    } else {
        let mut revocations = Revocations::default();
        if is_embedded {
            let backed_up = Logins::of(input.open()?.without_generated_specs())?;
            let last = Box::pin(replaced::logins(&storage, dir, &keys)).await;
            revocations = Revocations::new(&backed_up, last.as_ref(), Timestamp::now());
        }
        let epoch = Epoch::new();
        let edit = |entry: BackupEntry| {
            let generation = entry.object["metadata"]["generation"].as_i64();
            let entry = revocations
                .apply(entry)
                .filter(|it| is_embedded || it.resource == WORKS)?;
            Some(restored(entry, epoch, generation))
        };
        let own = replaces.then(|| Storage::Redb(draft.path().join("hub.redb")));
        let count = (own.as_ref().unwrap_or(&storage))
            .restore_with(backup, &keys, edit)
            .await?;
        if !replaces {
            daemon::confirm_store(dir)?;
        }
        let place = is_file.then(|| dir.display().to_string());
        let place = place.as_deref().unwrap_or("the database");
        writeln!(report, "restored {count} objects to {place}")?;
        report.extend(survey.as_ref().map(Survey::report));
        report += &revocations.report;
    }
    match identity {
        Some(_) if is_same_hub && !keeps_objects => report += "kept the CA that this hub has\n",
        Some(identity) => {
            identity.save(draft.path())?;
            report += "restored the CA\n";
        }
        None => {}
    }
    if std::fs::read_dir(draft.path())?.next().is_some() {
        let old_files = staged_restore::stage(dir, draft.path())?;
        if storage.is_in_use() || !is_file {
            report += "a hub that is running exits now, and has this at its next start\n";
        } else {
            staged_restore::swap(dir)?;
        }
        writeln!(
            report,
            "whatever this replaces is moved to {}",
            old_files.display()
        )?;
    }
    Ok(report)
}

/// Annotates a set or a work as restored to a generation.
fn restored(mut entry: BackupEntry, epoch: Epoch, generation: Option<i64>) -> BackupEntry {
    if let Some(annotations) = epoch.annotations(&entry.resource, generation) {
        json_patch::merge(
            &mut entry.object,
            &json!({"metadata": {"annotations": annotations}}),
        );
    }
    entry
}
