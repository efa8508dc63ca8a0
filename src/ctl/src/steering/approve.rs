//! `muster rollout approve`: opens a gate or the maintenance windows, and records who did and when.

use jiff::Timestamp;
use muster_api::constants::{APPROVAL_ANNOTATION_PREFIX, WINDOWS_APPROVAL_ANNOTATION};
use muster_api::set::ManifestWorkReplicaSet;
use muster_fleet::release::{
    Approval, Releases, RevisionId, State, approved_groups, windows_approval,
};
use muster_fleet::replicaset::{Progress, SetConfig};

use super::standing::Standing;
use super::update::{Change, annotate, update_set};
use super::user::user;
use crate::error::CommandError;
use crate::target::Target;

/// Returns the revision that an approval of the set names.
fn subject(
    target: &Target,
    set: &ManifestWorkReplicaSet,
    release: Option<u32>,
) -> Result<RevisionId, CommandError> {
    let approved = Standing::of(target, set, None)?.steering().approve(release);
    approved.map_err(|error| target.refused(error))
}

pub(super) async fn run(
    target: &Target,
    group: Option<&str>,
    release: Option<u32>,
) -> Result<String, CommandError> {
    let user = user(target).await;
    let seen = target.get().await?;
    let revision = subject(target, &seen, release)?;
    let Some(group) = group.map(str::to_owned).or_else(|| waiting_at(&seen)) else {
        let record = Releases::read(seen.metadata.annotations.as_ref());
        return match release
            .filter(|_| record.is_some_and(|it| it.current.state == State::Complete))
        {
            Some(number) => Ok(format!("{target}: release {number} is complete")),
            None => Err(target.refused("no gate is waiting; set --group")),
        };
    };
    update_set(target, async |set: &ManifestWorkReplicaSet| {
        if subject(target, set, release)? != revision {
            return Err(target.refused("the template has just changed; nothing was approved"));
        }
        let config = SetConfig::of(set).map_err(|error| target.refused(error))?;
        let (rollout, waiting) = (
            set.status.as_ref().and_then(|it| it.rollout.as_ref()),
            waiting_at(set),
        );
        let waves = rollout.map_or(&[][..], |it| &it.waves);
        if waiting.as_ref() != Some(&group) && !config.gates.can_be_approved(&group, waves) {
            let hint = waiting.map(|it| format!("; the rollout waits at group {it}"));
            let hint = hint.unwrap_or_default();
            return Err(target.refused(format_args!("no gate names the group {group}{hint}")));
        }
        let template = &revision.to_string();
        if approved_groups(set.metadata.annotations.as_ref(), template).contains(&group) {
            let message = format!("{target}: group {group} is already approved");
            return Ok(Change {
                patch: None,
                message,
            });
        }
        let time = format!("{:.0}", Timestamp::now());
        let approval = Approval {
            template,
            signature: Some((&user, &time)),
        };
        let key = format!("{APPROVAL_ANNOTATION_PREFIX}{group}");
        Ok(Change {
            patch: Some(annotate(&key, &approval.to_string().into())),
            message: format!("{target}: group {group} approved"),
        })
    })
    .await
}

/// Lets the set's current generation and template ignore the maintenance windows of its clusters.
pub(super) async fn windows(target: &Target) -> Result<String, CommandError> {
    let user = user(target).await;
    let change = |set: &ManifestWorkReplicaSet| {
        subject(target, set, None).map(|it| windows_approval(&set.metadata, it))
    };
    let seen = change(&target.get().await?)?;
    update_set(target, async |set: &ManifestWorkReplicaSet| {
        if change(set)? != seen {
            return Err(target.refused("the set has just changed; nothing was approved"));
        }
        let time = format!("{:.0}", Timestamp::now());
        let approval = Approval {
            template: &seen,
            signature: Some((&user, &time)),
        };
        Ok(Change {
            patch: Some(annotate(
                WINDOWS_APPROVAL_ANNOTATION,
                &approval.to_string().into(),
            )),
            message: format!("{target}: this change waits for no maintenance window"),
        })
    })
    .await
}

/// Returns the group of the gate at which the current release waits.
fn waiting_at(set: &ManifestWorkReplicaSet) -> Option<String> {
    let status = set.status.as_ref();
    let status = status.filter(|_| Progress::from_set(set) != Progress::Unseen)?;
    Some(status.rollout.as_ref()?.gate.as_ref()?.group.clone())
}
