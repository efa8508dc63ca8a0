//! `muster rollout approve --removal` and `abort --removal`: end the wait of a mass removal.

use jiff::Timestamp;
use kube::ResourceExt;
use muster_api::constants as names;
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::release::{Approval, shrinkage_approval};
use muster_fleet::replicaset::pending_removal;
use serde_json::json;

use super::update::{Change, Write, annotate, update_set};
use super::user::user;
use crate::error::CommandError;
use crate::target::Target;

/// Returns when the waiting removal was announced.
fn announced(target: &Target, set: &ManifestWorkReplicaSet) -> Result<Timestamp, CommandError> {
    let pending = set.status.as_ref().and_then(pending_removal);
    let pending = pending.ok_or_else(|| target.refused("no removal is waiting"))?;
    Ok(pending.last_transition_time.0)
}

pub(super) async fn approve(target: &Target, shown: Option<&str>) -> Result<String, CommandError> {
    let user = user(target).await;
    update_set(target, async |set: &ManifestWorkReplicaSet| {
        let time = format!("{:.0}", Timestamp::now());
        let pending = set.status.as_ref().and_then(pending_removal);
        if shown
            .zip(pending)
            .is_some_and(|(shown, it)| it.message != shown)
        {
            return Err(
                target.refused("the removal has changed since you looked; nothing was approved")
            );
        }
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

/// The deletion of a namespace cannot be undone. But without its finalizer the set goes at once, and
/// a new set of the same name adopts the works.
pub(super) async fn abort(target: &Target) -> Result<String, CommandError> {
    update_set(target, async |set: &ManifestWorkReplicaSet| {
        announced(target, set)?;
        if set.metadata.deletion_timestamp.is_none() {
            return Err(target
                .refused("to cancel this removal, apply the earlier clusters or manifests again"));
        }
        let mut finalizers = set.finalizers().to_vec();
        finalizers.retain(|it| it != names::MANIFEST_WORK_REPLICA_SET_FINALIZER);
        let operation = json!({"op": "add", "path": "/metadata/finalizers", "value": finalizers});
        Ok(Change {
            patch: Some(Write::Json(vec![operation])),
            message: format!("{target}: its works stay; create the set again to adopt them"),
        })
    })
    .await
}
