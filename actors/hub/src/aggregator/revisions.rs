//! Keeps the templates of a set as ControllerRevisions; which and how numbered is decided in
//! [`muster_core::replicaset::plan_revisions`].
//!
//! Works do not wait for it: what cannot be written is tried again with a back-off of its own, and
//! told in the status. Nobody watches revisions; they are listed when a life begins, after a write
//! that failed, and with the regular look at the works.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions, Request};
use kube::{Api, Client, Resource};
use muster_api::constants as names;
use muster_api::replicaset::ManifestWorkReplicaSet;
use muster_core::replicaset::{
    Revision, RevisionWrite, history_limit, is_controlled_by, owner_label,
};
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use muster_workqueue::Retry;
use serde::Serialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::views::{ObjectName, SetView};
use crate::write_error::WriteError;

/// What an aggregator knows of the revisions of its set.
#[derive(Debug)]
pub(super) struct Revisions {
    /// As the API server has them; `None` while they have to be listed.
    pub(super) known: Option<Vec<Revision>>,
    /// Something happened that may ask for a write.
    pub(super) due: bool,
    pub(super) stage: Stage,
    pub(super) backoff: Backoff,
    /// What failed last, until all is as wanted.
    pub(super) trouble: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stage {
    /// A request may be sent.
    Idle,
    /// One is under way.
    InFlight,
    /// One failed, and its back-off has not ended.
    Waits,
    /// They are deleted, as their set is.
    Gone,
}

impl Default for Revisions {
    fn default() -> Self {
        Self {
            known: None,
            due: false,
            stage: Stage::Idle,
            backoff: Backoff::new(BackoffPolicy::REQUEST),
            trouble: None,
        }
    }
}

/// What a request to the API server came to.
#[derive(Debug)]
pub(super) enum Done {
    Listed(Vec<Revision>),
    Written(Revision),
    /// This one is gone.
    Deleted(String),
    AllDeleted,
    /// They cannot be deleted, for this reason, which will not go away.
    Left(String),
}

impl Revisions {
    pub(super) fn take(&mut self, done: Done) {
        let known = self.known.get_or_insert_default();
        match done {
            Done::Listed(revisions) => *known = revisions,
            Done::Written(revision) => {
                known.retain(|other| other.name != revision.name);
                known.push(revision);
            }
            Done::Deleted(name) => known.retain(|other| other.name != name),
            Done::AllDeleted | Done::Left(_) => self.stage = Stage::Gone,
        }
    }

    /// How many there are, as far as known.
    pub(super) fn number(&self) -> Option<usize> {
        self.known.as_ref().map(Vec::len)
    }

    /// Returns the revision errors to report in the set's status.
    pub(super) fn warnings(&self, view: Option<&SetView>) -> Vec<String> {
        let limit = view.and_then(|view| {
            history_limit(annotation(view, names::REVISION_HISTORY_LIMIT_ANNOTATION)).err()
        });
        let failed = self.trouble.as_ref();
        let failed = failed.map(|text| format!("revisions are not kept: {text}"));
        failed
            .into_iter()
            .chain(limit.map(|error| error.to_string()))
            .collect()
    }
}

pub(super) fn annotation<'a>(view: &'a SetView, name: &str) -> Option<&'a str> {
    let annotations = view.metadata.annotations.as_ref()?;
    annotations.get(name).map(String::as_str)
}

fn api(client: Client, id: &ObjectName) -> Api<ControllerRevision> {
    Api::namespaced(client, &id.namespace)
}

fn of_set(id: &ObjectName) -> ListParams {
    let owner = owner_label(&id.namespace, &id.name);
    ListParams::default().labels(&format!("{}={owner}", names::REPLICA_SET_REVISION_LABEL))
}

pub(super) async fn list(client: Client, id: ObjectName, uid: String) -> Result<Done, WriteError> {
    let list = api(client, &id).list(&of_set(&id)).await?;
    let ours = list
        .items
        .iter()
        .filter(|item| is_controlled_by(item, &uid));
    Ok(Done::Listed(ours.map(Revision::read).collect()))
}

/// The body of a new revision, encoded on the arbiter since it borrows the template.
fn encode(view: &SetView, id: &ObjectName, name: &str, number: i64) -> Result<Vec<u8>, WriteError> {
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Body<'a> {
        api_version: Cow<'a, str>,
        kind: Cow<'a, str>,
        metadata: Meta<'a>,
        data: Data<'a>,
        revision: i64,
    }
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Meta<'a> {
        namespace: &'a str,
        name: &'a str,
        labels: BTreeMap<&'a str, String>,
        annotations: BTreeMap<&'a str, &'a str>,
        owner_references: [OwnerReference; 1],
    }
    #[derive(Serialize)]
    struct Data<'a> {
        spec: Spec<'a>,
    }
    #[derive(Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Spec<'a> {
        manifest_work_template: &'a RawValue,
    }
    let cause = annotation(view, names::CHANGE_CAUSE_ANNOTATION);
    let owner = OwnerReference {
        api_version: ManifestWorkReplicaSet::api_version(&()).into_owned(),
        kind: ManifestWorkReplicaSet::kind(&()).into_owned(),
        name: id.name.clone(),
        uid: view.metadata.uid.clone().unwrap_or_default(),
        controller: Some(true),
        ..OwnerReference::default()
    };
    let body = Body {
        api_version: ControllerRevision::api_version(&()),
        kind: ControllerRevision::kind(&()),
        metadata: Meta {
            namespace: &id.namespace,
            name,
            labels: BTreeMap::from([(
                names::REPLICA_SET_REVISION_LABEL,
                owner_label(&id.namespace, &id.name),
            )]),
            annotations: cause
                .map(|cause| (names::CHANGE_CAUSE_ANNOTATION, cause))
                .into_iter()
                .collect(),
            owner_references: [owner],
        },
        data: Data {
            spec: Spec {
                manifest_work_template: &view.spec.manifest_work_template,
            },
        },
        revision: number,
    };
    Ok(serde_json::to_vec(&body)?)
}

/// Sends one write; runs on a worker thread.
pub(super) async fn carry_out(
    client: Client,
    id: ObjectName,
    uid: String,
    write: RevisionWrite,
    view: Arc<SetView>,
) -> Result<Done, WriteError> {
    let revisions = api(client.clone(), &id);
    match write {
        RevisionWrite::Create { name, number } => {
            let body = encode(&view, &id, &name, number)?;
            let url = ControllerRevision::url_path(&(), Some(&id.namespace));
            let request = Request::new(url).create(&PostParams::default(), body)?;
            let object = match client.request::<ControllerRevision>(request).await {
                Ok(object) => object,
                // An earlier try has got through after all.
                Err(kube::Error::Api(status)) if status.is_already_exists() => {
                    let object = revisions.get(&name).await?;
                    if !is_controlled_by(&object, &uid) {
                        let name = format!("{}/{name}", id.namespace);
                        return Err(WriteError::RevisionNotOurs(name));
                    }
                    object
                }
                Err(error) => return Err(error.into()),
            };
            Ok(Done::Written(Revision::read(&object)))
        }
        RevisionWrite::Update {
            name,
            version,
            number,
        } => {
            let mut patch = json!({"metadata": {"resourceVersion": version}, "revision": number});
            if let Some(cause) = annotation(&view, names::CHANGE_CAUSE_ANNOTATION) {
                let annotations = json!({names::CHANGE_CAUSE_ANNOTATION: cause});
                patch["metadata"]["annotations"] = annotations;
            }
            let patch = Patch::Merge(patch);
            let object = revisions
                .patch(&name, &PatchParams::default(), &patch)
                .await?;
            Ok(Done::Written(Revision::read(&object)))
        }
        RevisionWrite::Delete { name, uid } => {
            delete(&revisions, &name, uid).await?;
            Ok(Done::Deleted(name))
        }
    }
}

async fn delete(
    revisions: &Api<ControllerRevision>,
    name: &str,
    uid: String,
) -> Result<(), WriteError> {
    let preconditions = Preconditions {
        uid: Some(uid),
        ..Preconditions::default()
    };
    let params = DeleteParams::default().preconditions(preconditions);
    match revisions.delete(name, &params).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        other => Ok(other.map(|_| ())?),
    }
}

/// Who may not delete revisions must not hold up the end of the set for them.
pub(super) async fn delete_all(
    client: Client,
    id: ObjectName,
    uid: String,
) -> Result<Done, WriteError> {
    match delete_each(api(client, &id), of_set(&id), &uid).await {
        Err(error) if error.retry() == Retry::Never => Ok(Done::Left(error.text())),
        other => other.map(|()| Done::AllDeleted),
    }
}

async fn delete_each(
    revisions: Api<ControllerRevision>,
    of_set: ListParams,
    owner: &str,
) -> Result<(), WriteError> {
    let list = revisions.list_metadata(&of_set).await?;
    for meta in list.items.into_iter().map(|item| item.metadata) {
        let mut owners = meta.owner_references.iter().flatten();
        let ours = owners.any(|reference| reference.uid == owner);
        if let (true, Some(name), Some(uid)) = (ours, meta.name, meta.uid) {
            delete(&revisions, &name, uid).await?;
        }
    }
    Ok(())
}
