//! The storage of the hub's own API server.

use std::path::Path;

use muster_apiserver::Storage;

use crate::runtime::HubError;
use crate::runtime::events::source_id;
use muster_settings::{HubApi, Settings, Store};

/// Returns the storage that the settings name, or `None` if all objects are in Kubernetes.
///
/// # Errors
///
/// Fails if the URL of a database or one of its files is unusable.
pub fn storage(settings: &Settings) -> Result<Option<Storage>, HubError> {
    let file = match settings.hub.api {
        HubApi::Embedded => "hub.redb",
        HubApi::Kubeconfig => "works.redb",
    };
    Ok(match (settings.own_store(), &settings.hub.data_dir) {
        ((_, Store::Hub), _) => None,
        ((_, Store::Embedded), None) => Some(Storage::Memory),
        ((_, Store::Embedded), Some(dir)) => Some(Storage::Redb(dir.join(file))),
        ((key, Store::Postgres(url)), _) => {
            Some(database(url, settings).map_err(|source| HubError::Store { key, source })?)
        }
    })
}

type Cause = Box<dyn std::error::Error + Send + Sync>;

#[cfg(feature = "postgres")]
fn database(url: &str, settings: &Settings) -> Result<Storage, Cause> {
    let (mut database, options) = (
        muster_apiserver::Postgres::new(url)?,
        settings.postgres.clone(),
    );
    (database.password_file, database.ca_file) = (options.password_file, options.ca_file);
    (database.timeout, database.history) = (options.timeout, options.history);
    if let Some(dir) = &settings.hub.data_dir {
        database.page_dir.clone_from(dir);
        database.identity_file = Some(dir.join(super::store_guard::IDENTITY_FILE));
    }
    database.check()?;
    if database.is_unverified() {
        static WARNED: std::sync::Once = std::sync::Once::new();
        WARNED.call_once(|| {
            tracing::warn!(%database, "the database is not verified; use sslmode=verify-full");
        });
    }
    Ok(Storage::Postgres(database))
}

#[cfg(not(feature = "postgres"))]
fn database(_: &str, _: &Settings) -> Result<Storage, Cause> {
    Err(crate::features::Feature::Postgres
        .missing("a database")
        .into())
}

/// Creates the data directory, before anything is stored in it.
///
/// # Errors
///
/// Fails if it cannot be written.
pub fn create_data_dir(path: &Path) -> Result<(), HubError> {
    muster_privatefiles::create_dir_all(path)
        .and_then(|()| source_id::mark_if_new(path))
        .map_err(|source| HubError::DataDir {
            path: path.to_owned(),
            source,
        })
}
