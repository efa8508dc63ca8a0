//! Carries out what the [`Judge`] says. No other code deletes an object of a work.

use std::borrow::Cow;
use std::time::Duration;

use jiff::Timestamp;
use kube::ResourceExt;
use muster_api::work::{AppliedManifestResourceMeta, AppliedManifestWork};
use muster_work::apply::runs::without_finalizer;
use muster_work::event_draft::EventDraft;
use muster_work::executor::{Rights, Verb};
use muster_work::kept::Kept;
use muster_work::ownership::{ObjectId, Owner, OwnerChange, references_of};
use muster_work::protection::{
    MARKS, Origin, Policy, holds_data, is_container, is_namespace, manager_to_withdraw,
};
use muster_work::removal::{Cause, Keep, Removal};
use serde_json::{Value, json};
use tracing::info;

use crate::client::applied_work::{Located, describe_wait, locate};
use crate::client::calls::ApiError;
use crate::client::kept;
use crate::client::spoke::{self, Target, metadata_patch};
use crate::env::Env;
use crate::events;
use crate::metrics;
use crate::pass::judge::{Holder, Judge, Terms};
use crate::pass::occupants::Remover;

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
    terms: Terms<'a>,
    /// The hub's word for the cause, such as `ClusterDeselected`.
    order: Option<&'a str>,
    holder: Holder,
    judge: Judge<'a>,
    deleted: Vec<String>,
    removed: Removed,
}

/// How far the removal of one object is.
enum Step {
    Done,
    /// With a description of the blocker, if there is one.
    Pending(Option<String>),
}

/// Returns a key that sorts containers after what they contain, and after what may keep them. Roles
/// and bindings go after the objects that an executor may need them for.
pub(crate) fn removal_order(id: ObjectId<'_>) -> impl Ord + use<> {
    let grants = id.group == "rbac.authorization.k8s.io";
    (is_container(id), is_namespace(id), grants)
}

impl<'a> Sweep<'a> {
    /// With `may_wait`, [`SIBLING_TIMEOUT`] has not passed yet.
    pub(crate) fn new(
        env: &'a Env,
        record: &'a AppliedManifestWork,
        mut terms: Terms<'a>,
        order: Option<&'a str>,
        may_wait: bool,
    ) -> Self {
        terms.policy = terms.policy.or(Policy::of(record.labels()));
        Self {
            env,
            terms,
            order,
            holder: Holder::of(record),
            judge: Judge::new(env, terms, Remover::Record { record, may_wait }),
            deleted: Vec::new(),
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
        if let Some(cause) = self.terms.cause.filter(|_| !self.deleted.is_empty()) {
            // What holds data was deleted last, and must not be cut off.
            self.deleted.reverse();
            let note = format!("deleted {}", self.deleted.join(", "));
            let draft = EventDraft::normal(cause.as_str(), note);
            self.env.events.of_record(&self.holder.owner, draft);
        }
        if !self.removed.kept.is_empty() {
            let note = format!("kept {}", self.removed.kept.join("; "));
            let draft = EventDraft::normal(events::KEPT, note);
            self.env.events.of_record(&self.holder.owner, draft);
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
        let verdict = self.judge.judge(&served, &live, &self.holder).await?;
        let (removal, mut changes) = (verdict.removal, Vec::new());
        let is_ours = self.holder.owner.owns(&live);
        if let Removal::Release(why, references) = &removal {
            // First, so that no crash leaves an object that nobody can find.
            if verdict.is_protected && why.is_unasked() {
                kept::add(&env.spoke, &self.entry(&served, &live, why)).await?;
            }
            let mut references = references.clone();
            if *why == Keep::Adopted
                && is_ours
                && let Some(withdrawn) = self.withdraw(target, &live).await?
            {
                live = withdrawn;
                let disown = OwnerChange::Disown(self.holder.owner.clone());
                references = disown.merge(&references_of(&live));
                if !holds_data(target.id()) {
                    let marks = MARKS.map(|key| (key, Value::Null));
                    changes.push(("annotations", Value::from_iter(marks)));
                }
            }
            changes.splice(..0, references.map(|it| ("ownerReferences", json!(it))));
        }
        // Unless a work goes on to wait for the Job's result.
        if !matches!(removal, Removal::Release(Keep::NoCause | Keep::Shared, _))
            && let Some(others) = without_finalizer(&live)
            && (is_ours || env.may(self.terms.rights, Verb::Patch, target).await?)
        {
            changes.insert(0, ("finalizers", json!(others)));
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
                let Deleted { is_accepted, rest } = delete(env, target, &live, cause).await?;
                self.deleted.extend(is_accepted.then(|| target.to_string()));
                match rest {
                    None => return Ok(Step::Done),
                    // It has changed, and may yet turn out to be one that is kept.
                    Some(_) if !is_accepted => return Ok(Step::Pending(None)),
                    Some(rest) => describe_wait(target, Some(&rest)),
                }
            }
        };
        Ok(Step::Pending(Some(what)))
    }

    fn entry(&self, resource: &AppliedManifestResourceMeta, live: &Value, why: &Keep) -> Kept {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let cause = self.order.or(self.terms.cause.map(Cause::as_str));
        Kept {
            set: self.terms.policy.set.unwrap_or_default().to_owned(),
            kind: text(&live["kind"]),
            object: AppliedManifestResourceMeta {
                uid: text(&live["metadata"]["uid"]),
                ..resource.clone()
            },
            cause: cause.unwrap_or_default().to_owned(),
            reason: why.to_string(),
            since: Timestamp::now(),
            adopted: Origin::of(resource.into(), live, self.holder.since) == Origin::Adopted,
        }
    }

    /// Takes the work's fields out of an adopted object where that is safe, by applying none.
    /// Returns the object if it did.
    async fn withdraw(&self, target: Target<'_>, live: &Value) -> Result<Option<Value>, ApiError> {
        let is_rollback = self.terms.cause == Some(Cause::RolledBack);
        let manager = manager_to_withdraw(target.id(), live, is_rollback);
        let Some(manager) = manager.filter(|_| self.terms.cause != Some(Cause::WorkLost)) else {
            return Ok(None);
        };
        if !self.env.may(self.terms.rights, Verb::Patch, target).await? {
            return Ok(None);
        }
        let identity = ["name", "namespace", "uid"].map(|it| (it, live["metadata"][it].clone()));
        let metadata: Value = identity.into_iter().filter(|it| !it.1.is_null()).collect();
        let nothing =
            json!({"apiVersion": live["apiVersion"], "kind": live["kind"], "metadata": metadata});
        let force = false;
        let verb = spoke::Verb::Apply { manager, force };
        match self.env.spoke.write(target, verb, &nothing, false).await {
            Ok((withdrawn, _)) => Ok(Some(withdrawn)),
            // The object has come to depend on them.
            Err(ApiError::Refused(status)) if status.code < 429 => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn note_kept(&mut self, resource: &AppliedManifestResourceMeta, live: &Value, why: &Keep) {
        let (cluster, object) = (self.env.cluster.as_str(), Target::from(resource));
        info!(cluster, %object, %why, "kept object");
        if holds_data(resource.into()) && *why != Keep::NoCause {
            let draft = EventDraft::normal(events::KEPT, format!("kept {object}, because {why}"));
            self.env.events.of_object(live, draft);
        }
        self.removed.kept.push(format!("{object}, because {why}"));
        self.judge.kept.push(resource.clone());
    }
}

/// The result of a request to delete an object.
pub(crate) struct Deleted {
    pub(crate) is_accepted: bool,
    /// What is left of the object.
    rest: Option<Value>,
}

/// Deletes an object unless it has changed, since another work may have become an owner.
pub(crate) async fn delete(
    env: &Env,
    target: Target<'_>,
    live: &Value,
    cause: Cause,
) -> Result<Deleted, ApiError> {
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
    Ok(Deleted {
        is_accepted: is_deleted,
        rest: env.spoke.get(target).await?,
    })
}

/// The work that wants to replace an object.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Replacer<'a> {
    pub(crate) owner: &'a Owner,
    pub(crate) policy: Policy<'a>,
    pub(crate) rights: &'a Rights,
}

/// Decides whether an object may be deleted so that it can be created again.
pub(crate) async fn recreation(
    env: &Env,
    target: Target<'_>,
    live: &Value,
    replacer: Replacer<'_>,
) -> Result<Removal, ApiError> {
    let terms = Terms {
        cause: Some(Cause::Recreated),
        policy: replacer.policy,
        rights: replacer.rights,
        orphans: None,
        consent: None,
    };
    let resource = AppliedManifestResourceMeta {
        group: target.group.to_owned(),
        version: target.version.to_owned(),
        resource: target.resource.to_owned(),
        namespace: target.namespace.to_owned(),
        name: target.name.to_owned(),
        uid: live["metadata"]["uid"].as_str().unwrap_or_default().into(),
    };
    let holder = Holder {
        owner: replacer.owner.clone(),
        since: None,
    };
    let mut judge = Judge::new(env, terms, Remover::Nobody);
    Ok(judge.judge(&resource, live, &holder).await?.removal)
}

/// Deletes an object so that it can be created again. Returns whether it is gone, or why it stays.
pub(crate) async fn make_room(
    env: &Env,
    target: Target<'_>,
    live: &Value,
    replacer: Replacer<'_>,
) -> Result<Result<bool, Keep>, ApiError> {
    let removal = Box::pin(recreation(env, target, live, replacer)).await?;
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
    let Deleted { is_accepted, rest } = delete(env, target, &live, cause).await?;
    if is_accepted {
        let draft = EventDraft::normal(cause.as_str(), format!("deleted {target}"));
        env.events.of_record(replacer.owner, draft);
    }
    Ok(Ok(rest.is_none()))
}
