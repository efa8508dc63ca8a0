//! Writes an application to the hub: its parts, its Secrets, its placement, and last the set.
//!
//! The write of the set is the commit. What comes before it has a name that the set does not use
//! yet, and the hub deletes it if the set never does.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Resource, ResourceExt};
use muster_api::placement::{Placement, PlacementStatus};
use muster_api::set::ManifestWorkReplicaSet;
use muster_contract::annotations::{CONSENT_ANNOTATION, UNDO_ANNOTATION};
use muster_ctl::access::is_missing;
use muster_ctl::error::{CommandError, failed_to};
use muster_ctl::parts;
use muster_ctl::steering::user::signature;
use muster_ctl::target::Target;
use muster_ctl::{fetch, print};
use muster_fleet::application::{Objects, STAGED_LABEL, group_names};
use muster_fleet::release::PROVENANCE_ANNOTATION;
use muster_fleet::replicaset::FORMER_PLACEMENTS_ANNOTATION;
use muster_fleet::rollout::CANARY;
use serde_json::{Value, json};

use super::Proposal;

const MANAGER: &str = "muster-apply";
const CHANGED_MEANWHILE: &str = "another client has changed it meanwhile; apply again";
/// How long the set waits for the decisions of its placement.
const DECISION_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How often a set without annotations is written while its status keeps changing.
const MAX_ATTEMPTS: usize = 20;

fn post(dry_run: bool) -> PostParams {
    PostParams {
        dry_run,
        field_manager: Some(MANAGER.to_owned()),
    }
}

fn patch(dry_run: bool) -> PatchParams {
    PatchParams {
        dry_run,
        field_manager: Some(MANAGER.to_owned()),
        ..PatchParams::default()
    }
}

/// Has the hub validate the set without storing it. Options that its CRD prunes become annotations.
/// Returns the generation that it would get.
pub(in crate::cli::client) async fn check(
    target: &Target,
    proposal: &mut Proposal,
) -> Result<i64, CommandError> {
    let existing = proposal.existing.as_ref();
    if existing.is_some_and(|it| it.metadata.deletion_timestamp.is_some()) {
        return Err(target.refused("it is being deleted; apply again once it is gone"));
    }
    let placements = target.api::<Placement>();
    for name in proposal.new_references() {
        let found = placements.get_metadata(name).await;
        if found.is_err_and(|error| is_missing(&error, name)) {
            return Err(target.access.missing(&format!("placement {name}")).await);
        }
    }
    let mut stored = write_set(target, proposal, true).await?;
    let before = proposal.objects.set.spec.clone();
    let annotated = proposal.objects.annotate(&stored.spec.options);
    annotated.map_err(CommandError::usage)?;
    if proposal.objects.set.spec.manifest_work_template != before.manifest_work_template {
        stored = write_set(target, proposal, true).await?;
    }
    let (old, new) = (proposal.existing.as_ref(), &mut proposal.objects.set);
    let is_same = |old: &ManifestWorkReplicaSet| {
        old.metadata.generation == stored.metadata.generation && lasting(old).eq(lasting(new))
    };
    proposal.is_stored = old.is_some_and(is_same);
    if !proposal.is_stored {
        let signature = signature(target, proposal.message.take()).await;
        (new.annotations_mut()).insert(PROVENANCE_ANNOTATION.to_owned(), signature);
    }
    Ok(stored.metadata.generation.unwrap_or_default())
}

/// A set after an apply.
#[derive(Debug)]
pub(in crate::cli::client) struct Written {
    /// What has happened to it, in kubectl's words.
    pub verb: &'static str,
    pub set: ManifestWorkReplicaSet,
}

pub(in crate::cli::client) async fn write(
    target: &Target,
    proposal: &Proposal,
) -> Result<Written, CommandError> {
    let (objects, existing) = (&proposal.objects, proposal.existing.as_ref());
    write_parts(target, &objects.parts).await?;
    proposal.write_secrets(target, existing).await?;
    let mut is_changed = false;
    for placement in &objects.placements {
        is_changed |= placement.uid().is_none();
        let staged = stage_placement(target, placement, existing).await?;
        await_decisions(target, &staged).await;
    }
    let set = write_set(target, proposal, false).await?;
    // Meanwhile the hub may have removed what an old revision or an earlier attempt had left behind.
    write_parts(target, &objects.parts).await?;
    for placement in &objects.placements {
        own_placement(target, placement, Some(&set)).await?;
    }
    let Some(old) = existing else {
        proposal.write_secrets(target, Some(&set)).await?;
        return Ok(Written {
            verb: "created",
            set,
        });
    };
    proposal.delete_earlier_secrets(target).await?;
    is_changed |= set.metadata.generation != old.metadata.generation
        || !lasting(&objects.set).eq(lasting(old));
    let verb = if is_changed {
        "configured"
    } else {
        "unchanged"
    };
    Ok(Written { verb, set })
}

/// Returns the annotations of a set, except those that are about its last change.
fn lasting(set: &ManifestWorkReplicaSet) -> impl Iterator<Item = (&String, &String)> {
    let all = set.annotations().iter();
    let passing = [
        CONSENT_ANNOTATION,
        UNDO_ANNOTATION,
        FORMER_PLACEMENTS_ANNOTATION,
    ];
    all.filter(move |(key, _)| !passing.contains(&key.as_str()))
}

async fn write_parts(target: &Target, all: &[ControllerRevision]) -> Result<(), CommandError> {
    for mut part in all.iter().cloned() {
        part.labels_mut()
            .insert(STAGED_LABEL.to_owned(), "true".to_owned());
        Box::pin(parts::create(target, part, &post(false))).await?;
    }
    Ok(())
}

/// Makes sure that a placement exists, and changes the spec of none.
async fn stage_placement(
    target: &Target,
    placement: &Placement,
    set: Option<&ManifestWorkReplicaSet>,
) -> Result<Placement, CommandError> {
    let name = placement.name_any();
    if placement.uid().is_some() {
        // This drops the reference to an earlier set of the same name, which would take it along.
        return own_placement(target, placement, set).await;
    }
    match create_placement(target, placement, set).await {
        // Only the first name does not stand for its content.
        Err(kube::Error::Api(status)) if status.is_already_exists() => {
            if name == Objects::placement_name(&target.name) {
                return Err(target.refused(CHANGED_MEANWHILE));
            }
            Ok(placement.clone())
        }
        created => created.map_err(failed_to(format!("write placement {name}"))),
    }
}

async fn create_placement(
    target: &Target,
    placement: &Placement,
    owner: Option<&ManifestWorkReplicaSet>,
) -> kube::Result<Placement> {
    let mut new = Placement::new(&placement.name_any(), placement.spec.clone());
    new.labels_mut().clone_from(placement.labels());
    new.labels_mut()
        .insert(STAGED_LABEL.to_owned(), "true".to_owned());
    new.owner_references_mut()
        .extend(owner.and_then(|it| it.owner_ref(&())));
    target.api().create(&post(false), &new).await
}

/// Gives a placement this owner or none, and creates it if it is missing.
async fn own_placement(
    target: &Target,
    placement: &Placement,
    owner: Option<&ManifestWorkReplicaSet>,
) -> Result<Placement, CommandError> {
    let (api, name): (Api<Placement>, _) = (target.api(), placement.name_any());
    let owners = Vec::from_iter(owner.and_then(|it| it.owner_ref(&())));
    let operations = json!([{"op": "add", "path": "/metadata/ownerReferences", "value": owners}]);
    let written = match json_patch(&api, &name, operations, false).await {
        Err(error) if is_missing(&error, &name) => create_placement(target, placement, owner).await,
        patched => patched,
    };
    written.map_err(failed_to(format!("write placement {name}")))
}

/// Keeps the new template from starting on half of the decisions, which may lack the canary group.
async fn await_decisions(target: &Target, placement: &Placement) {
    let (api, name) = (target.api::<Placement>(), placement.name_any());
    // OCM's scheduler reports no generation.
    let is_current = |status: &PlacementStatus| {
        let mut seen = status.conditions.iter().map(|it| it.observed_generation);
        seen.any(|it| it.is_none() || it >= placement.metadata.generation)
    };
    let decided = tokio::time::timeout(DECISION_TIMEOUT, async {
        loop {
            let found = fetch::get(&api, &name).await.ok().flatten();
            if let Some(status) = found.and_then(|it| it.status).filter(is_current) {
                return status;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    });
    let Ok(status) = decided.await else {
        print::note(format_args!("placement {name} has no decisions yet"));
        return;
    };
    if status.number_of_selected_clusters == 0 {
        print::note(format_args!("placement {name} selects no cluster"));
        return;
    }
    let is_empty = |name: &String| {
        let mut groups = status.decision_groups.iter();
        !groups.any(|it| it.decision_group_name == *name && it.clusters_count > 0)
    };
    for group in group_names(placement).into_iter().filter(is_empty) {
        if group == CANARY {
            print::note(
                "--canary matches none of the selected clusters, so the release waits for one, or for an approval",
            );
        } else {
            print::note(format_args!(
                "stage {group} has none of the selected clusters"
            ));
        }
    }
}

/// Fails if the spec has changed since it was read. The hub's frequent writes of the status and of
/// its own annotations do not count.
async fn write_set(
    target: &Target,
    proposal: &Proposal,
    dry_run: bool,
) -> Result<ManifestWorkReplicaSet, CommandError> {
    let (api, new) = (target.sets(), &proposal.objects.set);
    let Some(old) = &proposal.existing else {
        let created = api.create(&post(dry_run), new).await;
        return created.map_err(|source| target.failed("create", source));
    };
    let mut operations = vec![
        json!({"op": "test", "path": "/metadata/uid", "value": old.metadata.uid}),
        json!({"op": "test", "path": "/metadata/generation", "value": old.metadata.generation}),
        json!({"op": "add", "path": "/spec", "value": new.spec}),
    ];
    let (before, after) = (old.annotations(), new.annotations());
    let path = |key: &str| format!("/metadata/annotations/{}", key.replace('/', "~1"));
    for key in before.keys().filter(|key| !after.contains_key(*key)) {
        // The hub may have removed it since, and only what exists can be removed.
        operations.push(json!({"op": "add", "path": path(key), "value": ""}));
        operations.push(json!({"op": "remove", "path": path(key)}));
    }
    for (key, value) in after.iter().filter(|it| before.get(it.0) != Some(it.1)) {
        operations.push(json!({"op": "add", "path": path(key), "value": value}));
    }
    let (mut seen, mut attempts) = (old.metadata.clone(), 1);
    loop {
        let mut all = Vec::new();
        let is_bare = seen.annotations.as_ref().is_none_or(BTreeMap::is_empty);
        if is_bare {
            // The new map must not replace one that has come since, with a pause in it.
            all.extend([
                json!({"op": "test", "path": "/metadata/resourceVersion", "value": seen.resource_version}),
                json!({"op": "add", "path": "/metadata/annotations", "value": {}}),
            ]);
        }
        all.extend_from_slice(&operations);
        let source = match json_patch(&api, &target.name, all.into(), dry_run).await {
            Ok(set) => return Ok(set),
            Err(source) => source,
        };
        let now = target.get().await?.metadata;
        if (&now.uid, now.generation) != (&old.metadata.uid, old.metadata.generation) {
            return Err(target.refused(CHANGED_MEANWHILE));
        }
        if !is_bare || now.resource_version == seen.resource_version || attempts == MAX_ATTEMPTS {
            return Err(target.failed("change", source));
        }
        (seen, attempts) = (now, attempts + 1);
    }
}

async fn json_patch<K>(
    api: &Api<K>,
    name: &str,
    operations: Value,
    dry_run: bool,
) -> kube::Result<K>
where
    K: Clone + serde::de::DeserializeOwned + std::fmt::Debug,
{
    let operations = serde_json::from_value(operations).map_err(kube::Error::SerdeError)?;
    api.patch(name, &patch(dry_run), &Patch::<()>::Json(operations))
        .await
}
