//! Reads the revisions of a set's template.

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use kube::api::{Api, ListParams};
use muster_api::constants as names;
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::application::masked_part;
use muster_fleet::release::{Releases, RevisionId};
use muster_fleet::replicaset::{
    Revision, created, is_concealed, is_controlled_by, masked_spec, owner_label, reveal,
    stored_variations,
};
use serde_json::Value;

use crate::error::{CommandError, failed_to};
use crate::parts;
use crate::target::Target;

/// A revision and the object that stores it.
pub type StoredRevision = (Revision, ControllerRevision);

/// Lists the revisions of a set, oldest first.
pub async fn revisions(
    target: &Target,
    set: &ManifestWorkReplicaSet,
) -> Result<Vec<StoredRevision>, CommandError> {
    let owner = owner_label(&target.access.namespace, &target.name);
    let selector = format!("{}={owner}", names::REPLICA_SET_REVISION_LABEL);
    let api: Api<ControllerRevision> =
        Api::namespaced(target.access.client.clone(), &target.access.namespace);
    let list = api.list(&ListParams::default().labels(&selector)).await;
    let list = list.map_err(|source| target.failed("list the revisions of", source))?;
    let uid = set.uid().unwrap_or_default();
    let ours = list.items.into_iter();
    let mut all: Vec<StoredRevision> = ours
        .filter(|object| is_controlled_by(object, &uid))
        .map(|object| (Revision::read(&object), object))
        .collect();
    all.sort_by_key(|(revision, _)| revision.number);
    Ok(all)
}

/// Returns a revision with the values of its Secrets.
pub(crate) async fn revealed(
    target: &Target,
    object: &ControllerRevision,
) -> Result<ControllerRevision, CommandError> {
    let mut object = object.clone();
    if is_concealed(&object) {
        let secret = target.api::<Secret>().get(&object.name_any()).await;
        let secret = secret.map_err(|source| target.failed("read a revision of", source))?;
        reveal(&mut object, &secret).map_err(|error| target.refused(error))?;
    }
    Ok(object)
}

/// Returns the spec of a revision, with the manifests of its parts among those of its template.
pub async fn whole_spec(
    target: &Target,
    object: &ControllerRevision,
    with_values: bool,
) -> Result<Value, CommandError> {
    let mut spec = if with_values {
        revealed(target, object).await?.data.0["spec"].take()
    } else {
        masked_spec(object)
    };
    for name in stored_variations(object).unwrap_or_default().parts {
        let part = target.api::<ControllerRevision>().get(&name).await;
        let part = part.map_err(failed_to(format!("read part {name}")))?;
        let mut data = if with_values {
            parts::reveal(target, part, &[]).await?.data.0
        } else {
            masked_part(&part)
        };
        let further = data["manifests"].as_array_mut().map(std::mem::take);
        match &mut spec["manifestWorkTemplate"]["workload"]["manifests"] {
            Value::Array(all) => all.extend(further.into_iter().flatten()),
            absent => *absent = further.unwrap_or_default().into(),
        }
    }
    Ok(spec)
}

/// Returns the hash of the revision that most clusters get: the spec's, unless that was rolled back.
pub fn running_template(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    found: &[StoredRevision],
) -> Result<[u8; 32], CommandError> {
    let template = target.revision(set)?;
    // A template that the brake holds has no revision.
    let is_known = found.iter().any(|it| it.0.template == Some(template));
    let record = Releases::read(set.metadata.annotations.as_ref()).filter(|_| !is_known);
    let released = record.map(|it| it.restored.unwrap_or(it.current.revision));
    let restored = restored(set, &template).or(released);
    let restored = found
        .iter()
        .find(|it| restored.is_some() && it.0.id() == restored);
    Ok(restored.and_then(|it| it.0.template).unwrap_or(template))
}

/// Returns the revision to which the hub has rolled a set back, with the values of its Secrets.
pub async fn restored_revision(
    target: &Target,
    set: &ManifestWorkReplicaSet,
) -> Result<Option<ControllerRevision>, CommandError> {
    if restored(set, &target.revision(set)?).is_none() {
        return Ok(None);
    }
    let found = revisions(target, set).await?;
    let running = running_template(target, set, &found)?;
    match found.iter().find(|(it, _)| it.template == Some(running)) {
        Some((_, object)) => revealed(target, object).await.map(Some),
        None => Ok(None),
    }
}

/// Returns the revision that most clusters run, if the release of this template has been rolled back.
fn restored(set: &ManifestWorkReplicaSet, template: &[u8; 32]) -> Option<RevisionId> {
    let releases = Releases::read(set.metadata.annotations.as_ref())?;
    (releases.restored).filter(|_| releases.current.revision == RevisionId::of(template))
}

/// Returns why a revision was last shipped. A set keeps its change cause for the next revision, which
/// that does not describe.
pub fn cause<'a>(revision: &'a Revision, earlier: &[StoredRevision]) -> Option<&'a str> {
    let message = revision
        .releases
        .last()
        .and_then(|it| it.message.as_deref());
    let is_own = |it: &&str| {
        earlier
            .last()
            .is_none_or(|last| last.0.cause.as_deref() != Some(it))
    };
    message.or(revision.cause.as_deref().filter(is_own))
}

/// Returns when a revision was last shipped.
pub fn shipped((revision, object): &StoredRevision) -> Option<Timestamp> {
    let last = revision.releases.last().and_then(|it| it.time);
    last.or_else(|| created(&object.metadata))
}
