//! Carries out what [`decide`] says. No other code deletes an object of a work.

use std::borrow::Cow;
use std::time::Duration;

use muster_api::work::{AppliedManifestResourceMeta, AppliedManifestWork};
use muster_work::apply::runs::without_finalizer;
use muster_work::event_draft::EventDraft;
use muster_work::executor::{Rights, Verb};
use muster_work::ownership::{ObjectId, Orphans, Owner};
use muster_work::removal::{Cause, Facts, Keep, Removal, decide, holds_data, is_container};
use serde_json::Value;
use tracing::info;

use crate::client::applied_work::{self, Located, describe_wait, locate};
use crate::client::calls::ApiError;
use crate::client::spoke::{Target, metadata_patch};
use crate::env::Env;
use crate::events;
use crate::metrics;
use crate::pass::occupants::{Container, Remover, Tenant, occupant, tenants};

/// How long a Namespace or CRD waits for the other works of its set, which the hub changes one by
/// one. After that it is kept.
pub(crate) const SIBLING_TIMEOUT: Duration = Duration::from_secs(60);

/// The result of removing objects.
#[derive(Debug, Default)]
pub(crate) struct Removed {
    /// Objects that still exist or could not be checked. They stay in the record.
    pub(crate) pending: Vec<AppliedManifestResourceMeta>,
    /// A description of the first of them and what blocks it.
    pub(crate) waits_for: Option<String>,
    /// The first request that failed.
    pub(crate) error: Option<ApiError>,
    /// The objects that were released, each with the reason.
    pub(crate) kept: Vec<String>,
}

/// The removal of some objects of a record.
pub(crate) struct Sweep<'a> {
    env: &'a Env,
    record: &'a AppliedManifestWork,
    owner: Owner,
    cause: Option<Cause>,
    orphans: &'a Orphans<'a>,
    rights: &'a Rights,
    may_wait: bool,
    /// Read for the first container.
    tenants: Option<Vec<Tenant>>,
    deleted: Vec<String>,
    kept: Vec<AppliedManifestResourceMeta>,
    removed: Removed,
}

/// How far the removal of one object is.
enum Step {
    Done,
    /// With a description of the blocker, if there is one.
    Pending(Option<String>),
}

/// Returns a key that sorts containers after what they contain, and after what may keep them.
pub(crate) fn removal_order(id: ObjectId<'_>) -> (bool, bool) {
    (is_container(id), id.resource == "namespaces")
}

impl<'a> Sweep<'a> {
    /// With `may_wait`, [`SIBLING_TIMEOUT`] has not passed yet.
    pub(crate) fn new(
        env: &'a Env,
        record: &'a AppliedManifestWork,
        cause: Option<Cause>,
        orphans: &'a Orphans<'a>,
        rights: &'a Rights,
        may_wait: bool,
    ) -> Self {
        Self {
            env,
            record,
            owner: applied_work::owner(record),
            cause,
            orphans,
            rights,
            may_wait,
            tenants: None,
            deleted: Vec::new(),
            kept: Vec::new(),
            removed: Removed::default(),
        }
    }

    /// Removes the objects as far as possible now. A failure does not stop the others.
    pub(crate) async fn run(mut self, mut resources: Vec<AppliedManifestResourceMeta>) -> Removed {
        resources.sort_by_key(|it| removal_order(it.into()));
        let mut is_undecided = false;
        for resource in resources {
            // Do not retry an unreachable cluster for every object.
            let lost = self.removed.error.as_ref();
            let lost = lost.is_some_and(ApiError::is_unreachable);
            // An object inside may turn out to be one that is kept.
            let step = if lost || is_undecided && is_container((&resource).into()) {
                Ok(Step::Pending(None))
            } else {
                Box::pin(self.remove(&resource)).await
            };
            let waits_for = match step {
                Ok(Step::Done) => continue,
                Ok(Step::Pending(waits_for)) => waits_for,
                Err(error) => {
                    let what = format!("{}: {error}", Target::from(&resource));
                    is_undecided |= !error.is_forbidden();
                    self.removed.error.get_or_insert(error);
                    Some(what)
                }
            };
            is_undecided |= waits_for.is_none();
            self.removed.waits_for = self.removed.waits_for.take().or(waits_for);
            self.removed.pending.push(resource);
        }
        if let Some(cause) = self.cause.filter(|_| !self.deleted.is_empty()) {
            // What holds data was deleted last, and must not be cut off.
            self.deleted.reverse();
            let note = format!("deleted {}", self.deleted.join(", "));
            let draft = EventDraft::normal(cause.as_str(), note);
            self.env.events.of_record(&self.owner, draft);
        }
        if !self.removed.kept.is_empty() {
            let note = format!("kept {}", self.removed.kept.join("; "));
            let draft = EventDraft::normal(events::KEPT, note);
            self.env.events.of_record(&self.owner, draft);
        }
        self.removed
    }

    async fn remove(&mut self, resource: &AppliedManifestResourceMeta) -> Result<Step, ApiError> {
        let env = self.env;
        let (served, mut live) = match locate(&env.spoke, resource).await? {
            Located::At(served, Some(live)) => (served, live),
            Located::At(_, None) | Located::Gone => return Ok(Step::Done),
            Located::OutOfReach => {
                let what = format!("{} (no version of it is served)", Target::from(resource));
                return Ok(Step::Pending(Some(what)));
            }
        };
        let target = Target::from(&served);
        let removal = self.decide(&served, &live).await?;
        let mut changes = Vec::new();
        if let Removal::Release(_, Some(references)) = &removal {
            changes.push(("ownerReferences", serde_json::json!(references)));
        }
        // Unless a work goes on to wait for the Job's result.
        if !matches!(removal, Removal::Release(Keep::NoCause | Keep::Shared, _)) {
            if let Some(others) = without_finalizer(&live)
                && (self.owner.owns(&live) || env.may(self.rights, Verb::Patch, target).await?)
            {
                changes.push(("finalizers", serde_json::json!(others)));
            }
        }
        for (field, list) in changes {
            let patch = metadata_patch(&live, field, &list);
            live = match env.spoke.merge(target, &patch).await {
                Err(error) if error.is_not_found() && !error.is_missing_route() => {
                    return Ok(Step::Done);
                }
                // It has changed, so the next pass decides again.
                Err(error) if error.is_conflict() => return Ok(Step::Pending(None)),
                patched => patched?,
            };
        }
        let what = match removal {
            Removal::Forget | Removal::Release(Keep::Shared, _) => return Ok(Step::Done),
            Removal::Release(why, _) => {
                self.note_kept(resource, &live, &why);
                return Ok(Step::Done);
            }
            Removal::Wait(Some(why)) => format!("{target} ({why})"),
            Removal::Wait(None) => describe_wait(target, Some(&live)),
            Removal::Delete(cause) => {
                let (is_deleted, rest) = delete(env, target, &live, cause).await?;
                self.deleted.extend(is_deleted.then(|| target.to_string()));
                if rest.is_none() {
                    return Ok(Step::Done);
                }
                describe_wait(target, rest.as_ref())
            }
        };
        Ok(Step::Pending(Some(what)))
    }

    async fn decide(
        &mut self,
        resource: &AppliedManifestResourceMeta,
        live: &Value,
    ) -> Result<Removal, ApiError> {
        let (env, record, id) = (self.env, self.record, ObjectId::from(resource));
        let facts = Facts {
            cause: self.cause,
            id,
            live,
            recorded_uid: &resource.uid,
            owner: &self.owner,
            recorded_at: applied_work::created_at(record),
            is_orphaned: self.orphans.contains(id),
            is_denied: false,
            occupant: None,
        };
        let removal = decide(&facts);
        if !matches!(removal, Removal::Delete(_)) {
            return Ok(removal);
        }
        let is_denied = !env.may(self.rights, Verb::Delete, resource.into()).await?;
        if is_denied || !is_container(id) {
            return Ok(decide(&Facts { is_denied, ..facts }));
        }
        if self.tenants.is_none() {
            let may_wait = self.may_wait;
            self.tenants = Some(tenants(env, Remover::Record { record, may_wait }).await?);
        }
        let (container, tenants) = (Container { id, live }, self.tenants.as_deref());
        let occupant = match occupant(env, container, &self.kept, tenants.unwrap_or_default()).await
        {
            None => container.contents(env).await?.protected(),
            found => found,
        };
        Ok(decide(&Facts {
            occupant: occupant.as_ref(),
            ..facts
        }))
    }

    fn note_kept(&mut self, resource: &AppliedManifestResourceMeta, live: &Value, why: &Keep) {
        let (cluster, object) = (self.env.cluster.as_str(), Target::from(resource));
        info!(cluster, %object, %why, "kept object");
        if holds_data(resource.into()) && *why != Keep::NoCause {
            let draft = EventDraft::normal(events::KEPT, format!("kept {object}, because {why}"));
            self.env.events.of_object(live, draft);
        }
        self.removed.kept.push(format!("{object}, because {why}"));
        self.kept.push(resource.clone());
    }
}

/// Deletes an object unless it has changed, since another work may have become an owner. Returns
/// whether it did, and what is left of the object.
async fn delete(
    env: &Env,
    target: Target<'_>,
    live: &Value,
    cause: Cause,
) -> Result<(bool, Option<Value>), ApiError> {
    let text = |field| live["metadata"][field].as_str();
    let uid = text("uid").unwrap_or_default();
    let is_deleted = env
        .spoke
        .delete(target, uid, text("resourceVersion"))
        .await?;
    if is_deleted {
        let (cluster, name) = (env.cluster.as_str(), cause.as_str());
        info!(cluster, object = %target, cause = name, "deleted object");
        metrics::deleted(cause);
    }
    // Most objects disappear immediately. Checking now saves a pass and a short-lived status.
    Ok((is_deleted, env.spoke.get(target).await?))
}

/// Decides whether an object may be deleted so that it can be created again.
pub(crate) fn recreation(target: Target<'_>, live: &Value, owner: &Owner) -> Removal {
    decide(&Facts {
        cause: Some(Cause::Recreated),
        id: target.id(),
        live,
        recorded_uid: live["metadata"]["uid"].as_str().unwrap_or_default(),
        owner,
        recorded_at: None,
        is_orphaned: false,
        is_denied: false,
        occupant: None,
    })
}

/// Deletes an object so that it can be created again. Returns whether it is gone, or why it stays.
pub(crate) async fn make_room(
    env: &Env,
    target: Target<'_>,
    live: &Value,
    owner: &Owner,
) -> Result<Result<bool, Keep>, ApiError> {
    let removal = recreation(target, live, owner);
    let mut live = Cow::Borrowed(live);
    if !matches!(removal, Removal::Release(..))
        && let Some(others) = without_finalizer(&live)
    {
        // The result of a Job that is replaced no longer matters.
        let patch = metadata_patch(&live, "finalizers", &others);
        live = Cow::Owned(env.spoke.merge(target, &patch).await?);
    }
    let cause = match removal {
        Removal::Delete(cause) => cause,
        Removal::Release(why, _) => return Ok(Err(why)),
        Removal::Forget | Removal::Wait(_) => return Ok(Ok(false)),
    };
    let (is_deleted, rest) = delete(env, target, &live, cause).await?;
    if is_deleted {
        let draft = EventDraft::normal(cause.as_str(), format!("deleted {target}"));
        env.events.of_record(owner, draft);
    }
    Ok(Ok(rest.is_none()))
}
