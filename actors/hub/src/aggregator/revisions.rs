//! Lists, reads, writes and deletes the ControllerRevisions that hold the templates of a set.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client, Resource, ResourceExt};
use muster_api::constants as names;
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::blueprint::Additions;
use muster_fleet::blueprint::Blueprint;
use muster_fleet::controller::{RevisionOutcome, RevisionRequest, SetView};
use muster_fleet::release::PROVENANCE_ANNOTATION;
use muster_fleet::replicaset::{
    Revision, RevisionWrite, TARGET_NAMESPACE_ANNOTATION, conceal, is_concealed, is_controlled_by,
    note_created, owner_label, reveal, revision_name, stored_template, stored_variations,
};
use muster_kubeclient::with_go_escapes;
use serde_json::json;
use tracing::info;

use super::{parts, secrets};
use crate::views::ObjectName;
use crate::write_error::WriteError;

fn annotation<'a>(view: &'a SetView, name: &str) -> Option<&'a str> {
    let annotations = view.metadata.annotations.as_ref()?;
    annotations.get(name).map(String::as_str)
}

fn api(client: Client, id: &ObjectName) -> Api<ControllerRevision> {
    Api::namespaced(client, &id.namespace)
}

fn set_selector(id: &ObjectName) -> ListParams {
    let owner = owner_label(&id.namespace, &id.name);
    ListParams::default().labels(&format!("{}={owner}", names::REPLICA_SET_REVISION_LABEL))
}

pub(super) async fn list(
    client: Client,
    id: ObjectName,
    uid: String,
) -> Result<RevisionOutcome, WriteError> {
    let list = api(client, &id).list(&set_selector(&id)).await?;
    let controlled = list
        .items
        .iter()
        .filter(|item| is_controlled_by(item, &uid));
    Ok(RevisionOutcome::Listed(
        controlled.map(Revision::read).collect(),
    ))
}

pub(super) async fn fetch(
    client: Client,
    id: ObjectName,
    name: String,
) -> Result<Arc<Blueprint>, WriteError> {
    let mut object = api(client.clone(), &id).get(&name).await?;
    if is_concealed(&object) {
        let secrets: Api<Secret> = Api::namespaced(client.clone(), &id.namespace);
        reveal(&mut object, &secrets.get(&name).await?)?;
    }
    let template = serde_json::value::to_raw_value(&stored_template(&object))?;
    let variations = stored_variations(&object).unwrap_or_default();
    let blueprint = Blueprint::new(template.into(), variations, Additions::default());
    parts::load(client, id, Arc::new(blueprint.map_err(Box::new)?)).await
}

/// Returns a new revision.
fn new_revision(
    view: &SetView,
    described_by: Option<&SetView>,
    blueprint: &Blueprint,
    id: &ObjectName,
    name: String,
    number: i64,
) -> Result<ControllerRevision, WriteError> {
    let notes = [names::CHANGE_CAUSE_ANNOTATION, TARGET_NAMESPACE_ANNOTATION].into_iter();
    let notes =
        notes.filter_map(|key| Some((key.to_owned(), annotation(described_by?, key)?.to_owned())));
    let now = (
        names::CREATED_ANNOTATION.to_owned(),
        Timestamp::now().to_string(),
    );
    let annotations = notes.chain([now]);
    let owner = OwnerReference {
        api_version: ManifestWorkReplicaSet::api_version(&()).into_owned(),
        kind: ManifestWorkReplicaSet::kind(&()).into_owned(),
        name: id.name.clone(),
        uid: view.metadata.uid.clone().unwrap_or_default(),
        controller: Some(true),
        ..OwnerReference::default()
    };
    let mut spec = json!(blueprint.variations());
    spec["manifestWorkTemplate"] = serde_json::from_str(blueprint.template().get())?;
    let label = owner_label(&id.namespace, &id.name);
    Ok(ControllerRevision {
        metadata: ObjectMeta {
            name: Some(name),
            labels: Some([(names::REPLICA_SET_REVISION_LABEL.to_owned(), label)].into()),
            annotations: Some(annotations.collect()),
            owner_references: Some(vec![owner]),
            ..ObjectMeta::default()
        },
        data: RawExtension(json!({"spec": spec})),
        revision: Some(number),
    })
}

/// Creates a revision, with the values of Secrets kept apart.
async fn create(
    client: Client,
    id: &ObjectName,
    set: &ObjectMeta,
    mut object: ControllerRevision,
) -> Result<ControllerRevision, WriteError> {
    if let Some(secret) = conceal(&mut object, set) {
        secrets::create(&Api::namespaced(client.clone(), &id.namespace), &secret).await?;
    }
    let (revisions, name) = (api(client, id), object.name_any());
    match revisions.create(&PostParams::default(), &object).await {
        // An earlier attempt may have succeeded after all.
        Err(kube::Error::Api(status)) if status.is_already_exists() => {
            let object = revisions.get(&name).await?;
            if !is_controlled_by(&object, set.uid.as_deref().unwrap_or_default()) {
                return Err(WriteError::RevisionNotOwned(format!(
                    "{}/{name}",
                    id.namespace
                )));
            }
            Ok(object)
        }
        created => Ok(created?),
    }
}

/// Encodes and sends one write, after deleting what it leaves unused. Runs on a worker.
pub(super) async fn send(
    client: Client,
    id: ObjectName,
    view: Arc<SetView>,
    RevisionRequest {
        write,
        described_by,
        blueprint,
        releases,
        unused_parts,
        used_secrets,
    }: RevisionRequest,
) -> Result<RevisionOutcome, WriteError> {
    let (uid, described_by) = (view.uid().unwrap_or_default(), described_by.as_deref());
    let client = with_go_escapes(client);
    let revisions = api(client.clone(), &id);
    if !unused_parts.is_empty() {
        parts::delete(&revisions, &id, |name| unused_parts.contains(name)).await?;
    }
    if let Some(used) = used_secrets {
        secrets::delete_unused(client.clone(), &id, &used).await?;
    }
    let releases = releases.map(|it| json!(it).to_string());
    match write {
        RevisionWrite::Create { name, number } => {
            let Some(blueprint) = blueprint else {
                return list(client, id, uid).await;
            };
            let mut object = new_revision(&view, described_by, &blueprint, &id, name, number)?;
            (object.annotations_mut())
                .extend(releases.map(|it| (PROVENANCE_ANNOTATION.to_owned(), it)));
            let object = Box::pin(create(client, &id, &view.metadata, object)).await?;
            Ok(RevisionOutcome::Written(Revision::read(&object).into()))
        }
        // The data of a revision is immutable. The copy comes first, so that a crash loses nothing.
        RevisionWrite::Conceal { name } => {
            let mut copy = revisions.get(&name).await?;
            note_created(&mut copy.metadata);
            let old = std::mem::take(&mut copy.metadata);
            copy.metadata = ObjectMeta {
                name: Some(revision_name(&id.name, &name, &[0; 32])),
                labels: old.labels,
                annotations: old.annotations,
                owner_references: old.owner_references,
                ..ObjectMeta::default()
            };
            Box::pin(create(client.clone(), &id, &view.metadata, copy)).await?;
            delete(&revisions, &name, old.uid.unwrap_or_default()).await?;
            list(client, id, uid).await
        }
        RevisionWrite::Update {
            name,
            version,
            number,
            outcome,
            failure,
            is_current,
        } => {
            let mut patch = json!({"metadata": {"resourceVersion": version}, "revision": number});
            let annotations = &mut patch["metadata"]["annotations"];
            annotations[names::OUTCOME_ANNOTATION] = json!(outcome);
            annotations[names::FAILED_ANNOTATION] = json!(failure.map(|it| it.to_string()));
            let own = described_by.filter(|_| is_current);
            if let Some(cause) = own.and_then(|it| annotation(it, names::CHANGE_CAUSE_ANNOTATION)) {
                annotations[names::CHANGE_CAUSE_ANNOTATION] = cause.into();
            }
            if let Some(releases) = releases.filter(|_| is_current) {
                annotations[PROVENANCE_ANNOTATION] = releases.into();
            }
            let params = PatchParams::default();
            let object = match revisions.patch(&name, &params, &Patch::Merge(&patch)).await {
                Err(error) if blames_data(&error) => {
                    let version = Box::pin(create_again(&revisions, &name, &version)).await?;
                    patch["metadata"]["resourceVersion"] = version.into();
                    revisions
                        .patch(&name, &params, &Patch::Merge(&patch))
                        .await?
                }
                patched => patched?,
            };
            Ok(RevisionOutcome::Written(Revision::read(&object).into()))
        }
        RevisionWrite::Delete { name, uid } => {
            delete(&revisions, &name, uid).await?;
            Ok(RevisionOutcome::Deleted(name))
        }
    }
}

/// Returns whether the server has refused a write because of the field `data`.
fn blames_data(error: &kube::Error) -> bool {
    let kube::Error::Api(status) = error else {
        return false;
    };
    let mut causes = status.details.iter().flat_map(|it| &it.causes);
    status.is_invalid() && causes.any(|it| it.field == "data")
}

/// Replaces a revision that was created without Go's escapes, because no patch of it can succeed.
/// Returns its new resource version.
///
/// If the hub stops halfway, it creates the current revision from the set.
async fn create_again(
    api: &Api<ControllerRevision>,
    name: &str,
    version: &str,
) -> Result<String, WriteError> {
    let mut copy = api.get(name).await?;
    note_created(&mut copy.metadata);
    let old = std::mem::take(&mut copy.metadata);
    copy.metadata = ObjectMeta {
        name: old.name,
        labels: old.labels,
        annotations: old.annotations,
        owner_references: old.owner_references,
        ..ObjectMeta::default()
    };
    let unchanged = DeleteParams::default().preconditions(Preconditions {
        uid: old.uid,
        resource_version: Some(version.to_owned()),
    });
    api.delete(name, &unchanged).await?;
    let created = api.create(&PostParams::default(), &copy).await?;
    info!(name, "created a revision again, so that it can be patched");
    Ok(created.metadata.resource_version.unwrap_or_default())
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

/// Deletes all revisions, parts and snapshots of a set.
pub(super) async fn delete_all(
    client: Client,
    id: ObjectName,
    uid: String,
    has_parts: bool,
    has_secrets: bool,
) -> Result<(), WriteError> {
    let revisions = api(client.clone(), &id);
    delete_each(revisions.clone(), set_selector(&id), &uid).await?;
    if has_parts {
        parts::delete(&revisions, &id, |_| true).await?;
    }
    if has_secrets {
        secrets::delete_unused(client, &id, &[]).await?;
    }
    Ok(())
}

async fn delete_each(
    revisions: Api<ControllerRevision>,
    set_selector: ListParams,
    owner: &str,
) -> Result<(), WriteError> {
    let list = revisions.list_metadata(&set_selector).await?;
    for meta in list.items.into_iter().map(|item| item.metadata) {
        let mut owners = meta.owner_references.iter().flatten();
        let controlled = owners.any(|reference| reference.uid == owner);
        if let (true, Some(name), Some(uid)) = (controlled, meta.name, meta.uid) {
            delete(&revisions, &name, uid).await?;
        }
    }
    Ok(())
}
