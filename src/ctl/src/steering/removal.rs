//! `muster rollout approve --removal` and `abort --removal`: end the wait of a mass removal.

use jiff::Timestamp;
use kube::ResourceExt;
use muster_api::constants as names;
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::release::{Approval, Cancellation, Refusal, shrinkage_approval};
use muster_fleet::replicaset::{
    FORMER_PLACEMENTS_ANNOTATION, UNCONFIRMED_ANNOTATION, former_placements, pending_removal,
};
use serde_json::json;

use super::standing::{Standing, undo_facts};
use super::undo::{self, annotation_path};
use super::update::{Change, Write, annotate, update_set};
use super::user::user;
use crate::error::CommandError;
use crate::revisions::revisions;
use crate::target::Target;

/// Returns when the waiting removal was announced.
fn announced(target: &Target, set: &ManifestWorkReplicaSet) -> Result<Timestamp, CommandError> {
    let pending = set.status.as_ref().and_then(pending_removal);
    let pending = pending.ok_or_else(|| target.refused(Refusal::NoRemoval))?;
    Ok(pending.last_transition_time.0)
}

/// Refuses a removal that has been announced in other words than those that the user was `shown`.
fn check_shown(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    shown: Option<&str>,
) -> Result<(), CommandError> {
    match shown.zip(set.status.as_ref().and_then(pending_removal)) {
        Some((shown, pending)) if pending.message != shown => {
            Err(target.refused("the removal has changed since you looked; nothing was done"))
        }
        _ => Ok(()),
    }
}

pub(super) async fn approve(target: &Target, shown: Option<&str>) -> Result<String, CommandError> {
    let user = user(target).await;
    update_set(target, async |set: &ManifestWorkReplicaSet| {
        let time = format!("{:.0}", Timestamp::now());
        let pending = set.status.as_ref().and_then(pending_removal);
        check_shown(target, set, shown)?;
        let subject = match pending.filter(|it| it.reason == names::REASON_OBJECTS_DROPPED) {
            // The generation that the status has reported.
            Some(brake) => shrinkage_approval(brake.observed_generation.unwrap_or_default()),
            None => announced(target, set)?.to_string(),
        };
        let approval = Approval {
            template: &subject,
            signature: Some((&user, &time)),
        };
        let approval = approval.to_string().into();
        Ok(Change {
            patch: Some(annotate(names::REMOVAL_APPROVAL_ANNOTATION, &approval)),
            message: format!("{target}: removal approved"),
        })
    })
    .await
}

pub(super) async fn abort(target: &Target, shown: Option<&str>) -> Result<String, CommandError> {
    update_set(target, async |set: &ManifestWorkReplicaSet| {
        check_shown(target, set, shown)?;
        let facts = undo_facts(target, set).await;
        // The namespace of a deleted set may have lost its revisions, and the rights to them.
        let found = if facts.is_braked {
            Some(revisions(target, set).await?)
        } else {
            None
        };
        let standing = Standing::of(target, set, found.as_deref())?;
        let way = standing.steering().cancel_removal(&facts);
        match way.map_err(|error| target.refused(error))? {
            Cancellation::KeepWorks => Ok(keep_works(target, set)),
            Cancellation::Reselect => reselect(target, set),
            Cancellation::Undo => Box::pin(undo::plan(target, set, None)).await,
        }
    })
    .await
}

/// The deletion of a namespace cannot be undone. But without its finalizer the set goes at once, and
/// a new set of the same name adopts the works.
fn keep_works(target: &Target, set: &ManifestWorkReplicaSet) -> Change {
    let mut finalizers = set.finalizers().to_vec();
    finalizers.retain(|it| it != names::MANIFEST_WORK_REPLICA_SET_FINALIZER);
    let operation = json!({"op": "add", "path": "/metadata/finalizers", "value": finalizers});
    Change {
        patch: Some(Write::Json(vec![operation])),
        message: format!("{target}: its works stay; create the set again to adopt them"),
    }
}

/// Gives a set its former placements. Its strategy and its gates stay. Nobody has agreed to the removal
/// from the clusters that only the present placements select.
fn reselect(target: &Target, set: &ManifestWorkReplicaSet) -> Result<Change, CommandError> {
    let annotations = set.metadata.annotations.as_ref();
    let (former, present) = (former_placements(annotations), &set.spec.placement_refs);
    let reference = |name: &&str| {
        let same = present.iter().find(|it| it.name == *name);
        let strategy = same.or(present.first()).map(|it| &it.rollout_strategy);
        json!({"name": name, "rolloutStrategy": strategy})
    };
    let references: Vec<_> = former.iter().map(reference).collect();
    let mut operations = vec![
        json!({"op": "add", "path": "/spec/placementRefs", "value": references}),
        json!({"op": "remove", "path": annotation_path(FORMER_PLACEMENTS_ANNOTATION)}),
        json!({"op": "add", "path": annotation_path(UNCONFIRMED_ANNOTATION), "value": "true"}),
    ];
    let options = set.spec.options.clone().with_annotations(annotations);
    let mut options = options.map_err(|error| target.refused(error))?;
    let before = options.gates.clone();
    for gate in options.gates.iter_mut().flatten() {
        // A gate without a placement holds in all of them.
        gate.placement.take_if(|it| !former.contains(&it.as_str()));
    }
    if options.gates != before {
        operations.extend(undo::restore_options(set, &["gates"], &json!(options)));
    }
    Ok(Change {
        patch: Some(Write::Json(operations)),
        message: format!("{target}: removal cancelled; it selects its former clusters again"),
    })
}
