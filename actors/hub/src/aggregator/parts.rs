//! Reads and deletes the ControllerRevisions that hold the parts of a large set.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, ListParams};
use kube::{Api, Client};
use muster_api::constants as names;
use muster_fleet::application::{is_part_concealed, reveal_part};
use muster_fleet::blueprint::Blueprint;
use muster_fleet::replicaset::owner_label;
use serde_json::Value;

use super::secrets;
use crate::views::ObjectName;
use crate::write_error::WriteError;

/// Returns the blueprint with the content of its parts and Secrets.
pub(super) async fn load(
    client: Client,
    id: ObjectName,
    blueprint: Arc<Blueprint>,
) -> Result<Arc<Blueprint>, WriteError> {
    if blueprint.is_loaded() {
        return Ok(blueprint);
    }
    let mut contents = Vec::new();
    for (index, name) in blueprint.variations().parts.iter().enumerate() {
        let part = Box::pin(read(&client, &id.namespace, name)).await;
        contents.push(part.map_err(|error| WriteError::Part(index, Box::new(error)))?);
    }
    let loaded = blueprint.with_parts(contents).map_err(Box::new);
    let loaded = loaded.map_err(WriteError::InvalidPart)?;
    let data = secrets::read(client, &id, loaded.variations()).await?;
    Ok(Arc::new(loaded.with_secrets(data)))
}

/// Returns the data of a part, with the values of its Secrets.
async fn read(client: &Client, namespace: &str, name: &str) -> Result<Value, WriteError> {
    let parts = Api::<ControllerRevision>::namespaced(client.clone(), namespace);
    let mut part = parts.get(name).await?;
    if is_part_concealed(&part) {
        let secrets = Api::<Secret>::namespaced(client.clone(), namespace);
        reveal_part(&mut part, &secrets.get(name).await?)?;
    }
    Ok(part.data.0)
}

/// Deletes the parts that are labelled as the set's, if `is_unused` accepts their names.
pub(super) async fn delete(
    api: &Api<ControllerRevision>,
    id: &ObjectName,
    is_unused: impl Fn(&String) -> bool + Sync,
) -> Result<(), WriteError> {
    let owner = owner_label(&id.namespace, &id.name);
    let selector = ListParams::default().labels(&format!("{}={owner}", names::PART_OF_LABEL));
    // First, because the hub restores a part whose Secret is left.
    let secrets = Api::<Secret>::namespaced(api.clone().into_client(), &id.namespace);
    match delete_each(&secrets, &selector, &is_unused).await {
        // A hub can run without rights to Secrets.
        Err(kube::Error::Api(status)) if status.is_forbidden() => {}
        deleted => deleted?,
    }
    Ok(delete_each(api, &selector, &is_unused).await?)
}

async fn delete_each<K>(
    api: &Api<K>,
    selector: &ListParams,
    is_unused: &(impl Fn(&String) -> bool + Sync),
) -> kube::Result<()>
where
    K: kube::Resource + Clone + std::fmt::Debug + serde::de::DeserializeOwned,
{
    let all = api.list_metadata(selector).await?;
    let names = all.items.into_iter().filter_map(|it| it.metadata.name);
    for name in names.filter(is_unused) {
        match api.delete(&name, &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => {}
            other => drop(other?),
        }
    }
    Ok(())
}
