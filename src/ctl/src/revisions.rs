//! Reads the revisions of a set's template.

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{Api, ListParams};
use kube::{Client, ResourceExt};
use muster_api::constants as names;
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::application::masked_part;
use muster_fleet::release::{Failure, Provenance, Release, Releases, RevisionId, State};
use muster_fleet::replicaset::{
    Revision, created, history, is_concealed, is_controlled_by, masked_spec, owner_label, reveal,
    stored_variations,
};
use muster_inspect::images::images;
use serde_json::{Value, json};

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
    let listed = list(&target.access.client, set).await;
    listed.map_err(|source| target.failed("list the revisions of", source))
}

pub(crate) async fn list(
    client: &Client,
    set: &ManifestWorkReplicaSet,
) -> kube::Result<Vec<StoredRevision>> {
    let namespace = set.namespace().unwrap_or_default();
    let owner = owner_label(&namespace, &set.name_any());
    let selector = format!("{}={owner}", names::REPLICA_SET_REVISION_LABEL);
    let api: Api<ControllerRevision> = Api::namespaced(client.clone(), &namespace);
    let list = api.list(&ListParams::default().labels(&selector)).await?;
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

/// Returns the releases of a set that have a revision, oldest first, each with that.
pub fn releases<'a>(
    set: &ManifestWorkReplicaSet,
    found: &'a [StoredRevision],
) -> Vec<(Release, &'a StoredRevision)> {
    let record = Releases::read(set.metadata.annotations.as_ref());
    let known: Vec<_> = found.iter().map(|it| it.0.clone()).collect();
    let listed = Releases::listed(record.as_ref(), &history(&known)).into_iter();
    let stored = |it: &Release| found.iter().find(|own| own.0.id() == Some(it.revision));
    listed
        .filter_map(|it| stored(&it).map(|own| (it, own)))
        .collect()
}

/// Returns the number and the revision of the release that most clusters get: the current one, unless
/// that was rolled back.
pub fn running(set: &ManifestWorkReplicaSet) -> Option<(u32, RevisionId)> {
    let record = Releases::read(set.metadata.annotations.as_ref())?;
    let restored = record.restored.and_then(|it| record.get(it));
    let release = restored.unwrap_or(&record.current);
    Some((release.number, release.revision))
}

/// Returns the revision to which the hub has rolled a set back, with the values of its Secrets.
pub async fn restored_revision(
    target: &Target,
    set: &ManifestWorkReplicaSet,
) -> Result<Option<ControllerRevision>, CommandError> {
    let own = target.revision(set)?;
    let has_failed = Failure::read(set.metadata.annotations.as_ref()).is_some();
    let running = running(set).filter(|it| has_failed && it.1 != RevisionId::of(&own));
    let Some((_, running)) = running else {
        return Ok(None);
    };
    let found = revisions(target, set).await?;
    match found.iter().find(|(it, _)| it.id() == Some(running)) {
        Some((_, object)) => revealed(target, object).await.map(Some),
        None => Ok(None),
    }
}

/// Returns what is known of the people behind a release of a revision.
pub fn provenance(revision: &Revision, number: u32) -> Option<&Provenance> {
    let own = revision
        .releases
        .iter()
        .rfind(|it| it.release == Some(number));
    // Version 0.5 has counted releases and revisions separately.
    own.or(revision
        .releases
        .last()
        .filter(|_| revision.number == i64::from(number)))
}

/// Returns why a release was shipped. A set keeps its change cause for the next revision, which that does
/// not describe.
pub fn cause<'a>(
    revision: &'a Revision,
    number: u32,
    earlier: &[(Release, &StoredRevision)],
) -> Option<&'a str> {
    let message = provenance(revision, number).and_then(|it| it.message.as_deref());
    let before = earlier.last().and_then(|it| it.1.0.cause.as_deref());
    message.or(revision.cause.as_deref().filter(|it| before != Some(it)))
}

/// Returns when a release was shipped.
pub fn shipped(release: &Release, (revision, object): &StoredRevision) -> Option<Timestamp> {
    let noted = provenance(revision, release.number).and_then(|it| it.time);
    noted.or(release.time).or_else(|| created(&object.metadata))
}

/// Returns the history of a set for a script, or `None` if the user may not read it.
pub async fn readable_history(target: &Target, set: &ManifestWorkReplicaSet) -> Option<Vec<Value>> {
    let found = revisions(target, set).await.ok()?;
    Some(Box::pin(describe(target, set, &releases(set, &found))).await)
}

/// Describes each release, oldest first, for scripts and the dashboard.
pub async fn describe(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    all: &[(Release, &StoredRevision)],
) -> Vec<Value> {
    let (counts, mut rows) = (set.status.iter().flat_map(|it| &it.releases), Vec::new());
    for (at, (release, stored)) in all.iter().enumerate() {
        let ((revision, object), number) = (stored, release.number);
        // The hub may just have removed the parts of the oldest one.
        let spec = Box::pin(whole_spec(target, object, false)).await;
        let people = provenance(revision, number).cloned().unwrap_or_default();
        let approvals = people.approvals.iter().map(|(group, user)| {
            let user = Some(user).filter(|it| !it.is_empty());
            json!({"group": group, "user": user, "time": people.approved_at.get(group)})
        });
        let count = counts.clone().find(|it| it.release == number);
        rows.push(json!({
            "number": number,
            "state": if release.failure.is_some() { State::Failed } else { release.state },
            "created": shipped(release, stored),
            "cause": cause(revision, number, &all[..at]),
            "images": images(&spec.unwrap_or_else(|_| masked_spec(object))),
            "clusters": count.map_or(0, |it| it.clusters),
            "user": people.user,
            "verified": people.is_verified,
            "approvals": approvals.collect::<Value>(),
            "abortedBy": people.aborted_by,
            "failure": release.failure,
        }));
    }
    rows
}
