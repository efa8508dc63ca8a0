//! Reads and deletes the ControllerRevisions that hold the parts of a large set.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::api::{DeleteParams, ListParams};
use kube::{Api, Client, ResourceExt};
use muster_api::constants as names;
use muster_fleet::blueprint::Blueprint;
use muster_fleet::replicaset::owner_label;
use muster_runtime::supervision::{Backoff, BackoffPolicy};

use super::secrets;
use crate::views::ObjectName;
use crate::write_error::WriteError;

/// The set's own blueprint with the content of its parts.
#[derive(Debug)]
pub(super) struct LoadedParts {
    /// The hash of the revision that the rest is about, and whether it checks health.
    pub(super) source: Option<([u8; 32], bool)>,
    /// `None` until the first attempt to read them has ended.
    pub(super) result: Option<Result<Arc<Blueprint>, WriteError>>,
    /// Set while a request or its backoff is under way.
    pub(super) is_busy: bool,
    pub(super) backoff: Backoff,
}

impl Default for LoadedParts {
    fn default() -> Self {
        Self {
            source: None,
            result: None,
            is_busy: false,
            backoff: Backoff::new(BackoffPolicy::REQUEST),
        }
    }
}

impl LoadedParts {
    pub(super) fn blueprint(&self) -> Option<&Arc<Blueprint>> {
        self.result.as_ref()?.as_ref().ok()
    }

    pub(super) fn error(&self) -> Option<&WriteError> {
        self.result.as_ref()?.as_ref().err()
    }
}

/// Returns the blueprint with the content of its parts and Secrets.
pub(super) async fn load(
    client: Client,
    id: ObjectName,
    blueprint: Arc<Blueprint>,
) -> Result<Arc<Blueprint>, WriteError> {
    if blueprint.is_loaded() {
        return Ok(blueprint);
    }
    let api: Api<ControllerRevision> = Api::namespaced(client.clone(), &id.namespace);
    let mut contents = Vec::new();
    for (index, name) in blueprint.variations().parts.iter().enumerate() {
        let part = api.get(name).await;
        let part = part.map_err(|error| WriteError::Part(index, Box::new(error.into())))?;
        contents.push(part.data.0);
    }
    let loaded = blueprint.with_parts(contents).map_err(Box::new);
    let loaded = loaded.map_err(WriteError::InvalidPart)?;
    let data = secrets::read(client, &id, loaded.variations()).await?;
    Ok(Arc::new(loaded.with_secrets(data)))
}

/// Deletes the parts that are labelled as the set's, if `is_unused` accepts their names.
pub(super) async fn delete(
    api: &Api<ControllerRevision>,
    id: &ObjectName,
    is_unused: impl Fn(&String) -> bool,
) -> Result<(), WriteError> {
    let owner = owner_label(&id.namespace, &id.name);
    let selector = ListParams::default().labels(&format!("{}={owner}", names::PART_OF_LABEL));
    let parts = api.list_metadata(&selector).await?;
    for name in parts.iter().map(ResourceExt::name_any).filter(is_unused) {
        match api.delete(&name, &DeleteParams::default()).await {
            Err(kube::Error::Api(status)) if status.is_not_found() => {}
            other => drop(other?),
        }
    }
    Ok(())
}
