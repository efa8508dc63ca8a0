//! Creates the objects of a backup through the Kubernetes API, which gives them new UIDs and
//! generations. It can be repeated after a failure.

use std::collections::{BTreeMap, HashMap, HashSet};

use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Namespace;
use kube::api::{ApiResource, DynamicObject, ObjectMeta, Patch, PatchParams, PostParams};
use kube::{Api, Client, ResourceExt};
use muster_api::constants::REPLICA_SET_REVISION_LABEL;
use muster_apiserver::{BackupEntry, RestoreError};
use muster_fleet::replicaset::note_created;
use muster_membership::create_if_absent;
use muster_workclient::api_text;
use serde_json::{Value, json};

use super::kinds::Ours;

/// The objects that are written at a time.
const CONCURRENCY: usize = 16;

#[derive(Debug, thiserror::Error)]
pub(super) enum RecreateError {
    #[error(transparent)]
    Backup(#[from] RestoreError),
    #[error("invalid object: {0}")]
    Object(#[from] serde_json::Error),
    #[error("failed to create {what}: {}", api_text::text(.source))]
    Api {
        what: String,
        source: Box<kube::Error>,
    },
}

fn failed(what: String) -> impl FnOnce(kube::Error) -> RecreateError {
    |error| RecreateError::Api {
        what,
        source: Box::new(error),
    }
}

/// An import in progress.
pub(super) struct Recreation {
    client: Client,
    namespaces: HashSet<String>,
    /// The new UID for each old one.
    uids: HashMap<String, String>,
    created: usize,
    ours: Ours,
    /// The labels of each team's namespace.
    teams: HashMap<String, BTreeMap<String, String>>,
}

impl Recreation {
    pub(super) fn new(client: Client, teams: HashMap<String, BTreeMap<String, String>>) -> Self {
        Self {
            client,
            namespaces: HashSet::new(),
            uids: HashMap::new(),
            created: 0,
            ours: Ours::default(),
            teams,
        }
    }

    /// Returns the number of objects that were created, and that existed.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.created, self.uids.len().saturating_sub(self.created))
    }

    /// Creates objects of one kind, except those that were being deleted. Their owners must have
    /// been added.
    pub(super) async fn add(
        &mut self,
        kind: &ApiResource,
        entries: impl Iterator<Item = Result<BackupEntry, RestoreError>>,
    ) -> Result<(), RecreateError> {
        // Only the embedded hub and OCM have cluster sets.
        if kind.plural.starts_with("managedclusterset") && !self.is_served(kind).await {
            return Ok(());
        }
        let mut batch = Vec::new();
        for entry in entries {
            let object: DynamicObject = serde_json::from_value(entry?.object)?;
            if !self.ours.has(kind, &object) || object.metadata.deletion_timestamp.is_some() {
                continue;
            }
            let cluster = (kind.plural == "managedclusters").then(|| object.name_any());
            if let Some(namespace) = object.namespace().or(cluster) {
                self.ensure_namespace(namespace).await?;
            }
            batch.push(object);
            if batch.len() == CONCURRENCY {
                self.create_all(kind, std::mem::take(&mut batch)).await?;
            }
        }
        self.create_all(kind, batch).await
    }

    async fn is_served(&self, kind: &ApiResource) -> bool {
        let served = self
            .client
            .list_api_group_resources(&kind.api_version)
            .await;
        !matches!(served, Err(kube::Error::Api(status)) if status.code == 404)
    }

    async fn ensure_namespace(&mut self, name: String) -> Result<(), RecreateError> {
        if self.namespaces.insert(name.clone()) {
            let (mut namespace, what) = (Namespace::default(), format!("namespace {name}"));
            namespace.metadata.labels = self.teams.get(&name).cloned();
            namespace.metadata.name = Some(name);
            let created = create_if_absent(&Api::all(self.client.clone()), &namespace).await;
            created.map_err(failed(what))?;
        }
        Ok(())
    }

    async fn create_all(
        &mut self,
        kind: &ApiResource,
        objects: Vec<DynamicObject>,
    ) -> Result<(), RecreateError> {
        let writes = objects.into_iter().map(async |object| {
            let (namespace, name) = (object.namespace().unwrap_or_default(), object.name_any());
            let (old_uid, what) = (object.uid(), format!("{} {namespace}/{name}", kind.kind));
            let created = self.create(kind, object).await.map_err(failed(what))?;
            Ok::<_, RecreateError>((old_uid.unwrap_or_default(), created))
        });
        for (old_uid, (uid, is_new)) in try_join_all(writes).await? {
            self.uids.insert(old_uid, uid);
            self.created += usize::from(is_new);
        }
        Ok(())
    }

    /// Returns the object's UID, and whether it is new.
    async fn create(
        &self,
        kind: &ApiResource,
        mut object: DynamicObject,
    ) -> kube::Result<(String, bool)> {
        let mut client = self.client.clone();
        if object.labels().contains_key(REPLICA_SET_REVISION_LABEL) && kind.group == "apps" {
            note_created(&mut object.metadata);
            client = muster_kubeclient::with_go_escapes(client);
        }
        let api: Api<DynamicObject> = match &object.metadata.namespace {
            Some(namespace) => Api::namespaced_with(client, namespace, kind),
            None => Api::all_with(client, kind),
        };
        let (name, old) = (object.name_any(), object.metadata);
        // The garbage collector would delete an object whose owner has another UID.
        let owners = old.owner_references.into_iter().flatten();
        let owners = owners.filter_map(|mut owner| {
            owner.uid.clone_from(self.uids.get(&owner.uid)?);
            Some(owner)
        });
        object.metadata = ObjectMeta {
            name: old.name,
            namespace: old.namespace,
            labels: old.labels,
            annotations: old.annotations,
            finalizers: old.finalizers,
            owner_references: Some(owners.collect()),
            ..ObjectMeta::default()
        };
        let status = object
            .data
            .as_object_mut()
            .and_then(|data| data.remove("status"));
        let (stored, is_new) = match api.create(&PostParams::default(), &object).await {
            Err(kube::Error::Api(status)) if status.is_already_exists() => {
                (api.get(&name).await?, false)
            }
            created => (created?, true),
        };
        // A set has a default status until the first write.
        let is_unwritten =
            stored.data["status"].is_null() || stored.data["status"]["observedGeneration"] == -1;
        let is_ours = is_new || is_unwritten && stored.data["spec"] == object.data["spec"];
        if let Some(mut status) = status.filter(|_| is_ours) {
            renumber(&mut status, old.generation, stored.metadata.generation);
            let patch = Patch::Merge(json!({"status": status}));
            api.patch_status(&name, &PatchParams::default(), &patch)
                .await?;
        }
        Ok((stored.uid().unwrap_or_default(), is_new))
    }
}

/// Keeps what was observed at the `old` generation current, and the rest out of date. The recursion
/// is bounded by the JSON parser's.
fn renumber(status: &mut Value, old: Option<i64>, new: Option<i64>) {
    match status {
        Value::Array(items) => items.iter_mut().for_each(|item| renumber(item, old, new)),
        Value::Object(fields) => {
            // The conditions of a manifest name the generation of its object.
            for (name, value) in fields
                .iter_mut()
                .filter(|(name, _)| *name != "resourceStatus")
            {
                if name == "observedGeneration" {
                    *value = json!(new.filter(|_| value.as_i64() == old).unwrap_or_default());
                } else {
                    renumber(value, old, new);
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_stays_as_current_as_it_was() {
        let status = |current, stale| {
            json!({"observedGeneration": current, "conditions": [{"observedGeneration": stale}],
                "resourceStatus": {"observedGeneration": 7}})
        };
        let mut renumbered = status(7, 6);
        renumber(&mut renumbered, Some(7), Some(1));
        assert_eq!(renumbered, status(1, 0));
    }
}
