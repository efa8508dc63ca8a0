//! Reads the logins of the store that a restore replaces.

use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, Secret, ServiceAccount};
use k8s_openapi::api::rbac::v1::{ClusterRole, ClusterRoleBinding, Role, RoleBinding};
use kube::api::{ApiResource, DynamicObject, ListParams};
use kube::{Api, Client};
use muster_api::cluster::ManagedCluster;
use muster_api::cluster_set::ManagedClusterSetBinding;
use muster_apiserver::{ApiServer, BackupEntry, Keyring, Storage};
use muster_kubeclient::list_each;
use serde_json::json;

use super::input::Error;
use super::kinds::resource;
use super::logins::{HOME, Logins};
use crate::daemon;

/// How long a running hub gets to list them.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Asks the hub if it runs, and otherwise opens a copy of its file.
pub(super) async fn logins(storage: &Storage, dir: &Path, keys: &Keyring) -> Result<Logins, Error> {
    let file = match storage {
        Storage::Redb(file) if file.exists() => file,
        _ => return Err("there is none".into()),
    };
    if storage.is_in_use() {
        let config = muster_kubeclient::read_config(Some(&daemon::kubeconfig_file(dir)), None)?;
        return tokio::time::timeout(TIMEOUT, Box::pin(list(muster_kubeclient::client(config)?)))
            .await?;
    }
    // Opening a file can convert it, and the original has to stay as it is.
    let copy = tempfile::Builder::new()
        .prefix("restoring")
        .tempdir_in(dir)?;
    for file in [file, &file.with_extension("redb-journal")]
        .into_iter()
        .filter(|it| it.exists())
    {
        std::fs::copy(file, copy.path().join(file.file_name().unwrap_or_default()))?;
    }
    let storage = Storage::Redb(copy.path().join(file.file_name().unwrap_or_default()));
    let server = Box::pin(
        ApiServer::builder()
            .storage(storage)
            .encryption(keys.clone())
            .build(),
    )
    .await?;
    let listed = Box::pin(list(server.client())).await;
    server.shutdown().await;
    listed
}

async fn list(client: Client) -> Result<Logins, Error> {
    let (all, mut logins) = (ListParams::default, Logins::default());
    for (kind, params) in [
        (
            ApiResource::erase::<Namespace>(&()),
            all().fields(&format!("metadata.name={HOME}")),
        ),
        (
            ApiResource::erase::<Secret>(&()),
            all().fields(&format!("metadata.namespace={HOME}")),
        ),
        (ApiResource::erase::<ServiceAccount>(&()), all()),
        (ApiResource::erase::<ManagedCluster>(&()), all()),
        (ApiResource::erase::<ManagedClusterSetBinding>(&()), all()),
        (ApiResource::erase::<Role>(&()), all()),
        (ApiResource::erase::<RoleBinding>(&()), all()),
        (ApiResource::erase::<ClusterRole>(&()), all()),
        (ApiResource::erase::<ClusterRoleBinding>(&()), all()),
    ] {
        let each = |it: DynamicObject| {
            logins.add(BackupEntry {
                resource: resource(&kind),
                object: json!(it),
            });
        };
        match list_each(&Api::all_with(client.clone(), &kind), &params, each).await {
            // A store may lack a CRD.
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            listed => listed?,
        }
    }
    Ok(logins)
}
