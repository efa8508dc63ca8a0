//! `muster rollout abort` and `retry`: marks the current release as failed, or removes the mark.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::ControllerRevision;
use kube::api::{Api, Patch, PatchParams};
use muster_api::set::ManifestWorkReplicaSet;
use muster_api::work::RawManifestWork;
use muster_api::{conditions, constants as names};
use muster_contract::annotations::ROLLOUT_STARTED_ANNOTATION;
use muster_fleet::release::{Failure, PROVENANCE_ANNOTATION, Refusal, Releases, RevisionId, State};
use muster_fleet::replicaset::{Pause, Progress};
use muster_inspect::explain::work_verdict;
use serde_json::json;

use super::standing::Standing;
use super::undo;
use super::update::{Change, Write, annotate, update_set};
use super::user::{signature, user};
use crate::error::CommandError;
use crate::fetch;
use crate::print;
use crate::revisions::revisions;
use crate::target::{CONCURRENT_WRITES, Target};
use crate::works::Detail;

/// How often and for how long `retry` checks that the hub has noticed it.
const NOTICE_INTERVAL: Duration = Duration::from_millis(50);
const NOTICE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns the failure of the set's release, whose revision has this hash.
pub fn failure(set: &ManifestWorkReplicaSet, revision: &[u8; 32]) -> Option<Failure> {
    Failure::read(set.metadata.annotations.as_ref()).filter(|it| it.is_of(RevisionId::of(revision)))
}

pub(super) async fn abort(target: &Target) -> Result<String, CommandError> {
    let user = user(target).await;
    let message = update_set(target, async |set: &ManifestWorkReplicaSet| {
        let standing = Standing::of(target, set, None)?;
        let (revision, release) = match standing.steering().abort() {
            // A pipeline aborts after any failure, so this is no error.
            Err(done @ Refusal::GoesBack(_)) => {
                let (patch, message) = (None, format!("{target}: {done}"));
                return Ok(Change { patch, message });
            }
            aborted => aborted.map_err(|error| target.refused(error))?,
        };
        if Progress::from_set(set) == Progress::Ready {
            return Err(target.refused(Refusal::Finished));
        }
        let known = Failure::read(set.metadata.annotations.as_ref());
        let failure = known
            .filter(|it| it.is_of(revision))
            .unwrap_or_else(|| Failure {
                template: revision.to_string(),
                release,
                reason: format!("aborted by {user}"),
                by: Some(user.clone()),
                cluster: None,
                time: Timestamp::now(),
                rollback: false,
                waves: set
                    .status
                    .iter()
                    .flat_map(|it| &it.rollout)
                    .flat_map(|it| it.waves.clone())
                    .collect(),
            });
        let failure = Failure {
            rollback: true,
            ..failure
        };
        if Pause::with_freeze(set.metadata.annotations.as_ref()).all {
            print::note("the set is paused or frozen, so the rollback starts only when that ends");
        }
        Ok(Change {
            patch: Some(annotate(
                names::FAILED_ANNOTATION,
                &failure.to_string().into(),
            )),
            message: format!("{target} aborted"),
        })
    })
    .await?;
    // The user may lack the right, and the hub does the same as soon as it runs.
    let _ = Box::pin(note_on_revision(target)).await;
    Ok(message)
}

/// Copies an abort that the hub has yet to see to its revision. `kubectl replace` would remove it from the set.
async fn note_on_revision(target: &Target) -> Result<(), CommandError> {
    let set = target.get().await?;
    let annotations = set.metadata.annotations.as_ref();
    let is_unseen =
        Releases::read(annotations).is_some_and(|it| it.current.state == State::Rolling);
    let Some(failure) = Failure::read(annotations).filter(|_| is_unseen) else {
        return Ok(());
    };
    let found = revisions(target, &set).await?;
    let mut own = found.iter().map(|it| &it.0);
    if let Some(revision) = own.find(|it| it.id().is_some_and(|it| failure.is_of(it))) {
        let note = failure.without_waves().to_string();
        let patch = json!({"metadata": {"annotations": {names::FAILED_ANNOTATION: note}}});
        let (api, params) = (target.api::<ControllerRevision>(), PatchParams::default());
        let written = api
            .patch_metadata(&revision.name, &params, &Patch::Merge(patch))
            .await;
        written.map_err(|source| target.failed("mark a revision of", source))?;
    }
    Ok(())
}

pub(super) async fn retry(target: &Target, failed: bool) -> Result<String, CommandError> {
    let set = target.get().await?;
    let revision = target.revision(&set)?;
    let mut annotations = json!({names::FAILED_ANNOTATION: null});
    if failure(&set, &revision).is_some() {
        annotations[PROVENANCE_ANNOTATION] =
            signature(target, Some("retry".to_owned())).await.into();
    }
    if failed {
        let now = Timestamp::now();
        restart_deadlines(target, &revision, now).await?;
        annotations[names::RETRIED_ANNOTATION] = json!(now);
    } else if failure(&set, &revision).is_none() {
        return Box::pin(undo::redo(target)).await;
    }
    let message = update_set(target, async |set: &ManifestWorkReplicaSet| {
        if target.revision(set)? != revision {
            return Err(target.refused("the template has just changed; nothing was retried"));
        }
        Ok(Change {
            patch: Some(Write::Merge(
                json!({"metadata": {"annotations": annotations}}),
            )),
            message: format!("{target} retried"),
        })
    })
    .await?;
    // An annotation is no new generation, so the next command could not tell that the status is old.
    // The template may also fail again at once, and in the same way.
    if let Some(before) = verdict(&set) {
        let noticed = async {
            while target
                .get()
                .await
                .is_ok_and(|it| verdict(&it).as_ref() == Some(&before))
            {
                tokio::time::sleep(NOTICE_INTERVAL).await;
            }
        };
        let _ = tokio::time::timeout(NOTICE_TIMEOUT, noticed).await;
    }
    Ok(message)
}

/// Returns the reason and the start of a set's failure, if its status shows one.
fn verdict(set: &ManifestWorkReplicaSet) -> Option<(String, Timestamp)> {
    let kind = names::MANIFEST_WORK_REPLICA_SET_CONDITION_STALLED;
    let stalled = conditions::find(&set.status.as_ref()?.conditions, kind)?;
    Some((stalled.reason.clone(), stalled.last_transition_time.0))
}

/// Starts the deadline again for the works that have the revision and have not succeeded.
async fn restart_deadlines(
    target: &Target,
    revision: &[u8; 32],
    now: Timestamp,
) -> Result<(), CommandError> {
    let mut unfinished = Vec::new();
    let (client, namespace) = (&target.access.client, &target.access.namespace);
    for work in fetch::works(client, namespace, &target.name, Detail::Conditions).await? {
        let verdict = work_verdict(&work.metadata, &work.status.conditions);
        if work.spec_hash == *revision && !verdict.is_ok() {
            let cluster = work.cluster().to_owned();
            unfinished.push((cluster, work.metadata.name.unwrap_or_default()));
        }
    }
    let patch = json!({"metadata": {"annotations": {ROLLOUT_STARTED_ANNOTATION: now}}});
    let (patch, params) = (&Patch::Merge(patch), &PatchParams::default());
    let writes = stream::iter(unfinished).map(|(cluster, name)| async move {
        let api: Api<RawManifestWork> = Api::namespaced(target.access.client.clone(), &cluster);
        let written = api.patch_metadata(&name, params, patch).await;
        let what = format!("restart the deadline of work {cluster}/{name}");
        written
            .map(drop)
            .map_err(|source| CommandError::Api { what, source })
    });
    writes
        .buffer_unordered(CONCURRENT_WRITES)
        .try_collect()
        .await
}
