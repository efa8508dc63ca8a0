//! Takes the objects that leave an application through their [plan](muster_work::plan::departure).

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use kube::ResourceExt;
use muster_api::work::{AppliedManifestResourceMeta, AppliedManifestWork};
use muster_contract::event_draft::EventDraft;
use muster_contract::kept::Kept;
use muster_work::data_kinds::operator_finalizer;
use muster_work::plan::departure::{Departure, Restoration, Tier, may_be_operator};
use muster_work::plan::step::Step;
use muster_work::protection::{Origin, Policy, holds_data, is_custom};
use muster_work::removal::{Cause, Keep, Removal};
use serde_json::Value;
use tracing::info;

use crate::apply_error::ApplyError;
use crate::client::applied_work::{self, Located, describe_wait, locate};
use crate::client::calls::ApiError;
use crate::client::kept;
use crate::client::spoke::Target;
use crate::env::Env;
use crate::events;
use crate::gate::Gate;
use crate::pass::judge::{Holder, Judge, Terms};
use crate::pass::occupants::Remover;

/// How long a Namespace or CRD waits for the other works of its set, which the hub changes one by
/// one. After that it is kept.
pub(crate) const SIBLING_TIMEOUT: Duration = Duration::from_secs(60);

/// A record and its objects.
#[derive(Debug)]
pub(super) struct Listing {
    pub(super) record: AppliedManifestWork,
    pub(super) staying: Vec<AppliedManifestResourceMeta>,
    /// The objects to remove. After a sweep, those that still exist or could not be checked.
    pub(super) leaving: Vec<AppliedManifestResourceMeta>,
}

impl Listing {
    /// Writes both lists to the record, and returns that.
    pub(super) async fn store(mut self, env: &Env) -> Result<AppliedManifestWork, ApiError> {
        self.staying.append(&mut self.leaving);
        applied_work::record_resources(&env.writer, self.record, self.staying).await
    }
}

/// The result of removing objects.
#[derive(Debug, Default)]
pub(super) struct Removed {
    /// A description of the first object that is left, and of what blocks it.
    pub(super) waits_for: Option<String>,
    /// The first request that failed.
    pub(super) error: Option<ApiError>,
    /// The objects that were released, each with the reason.
    pub(super) kept: Vec<String>,
    /// The objects that a rollback has not given their values back.
    pub(super) unrestored: Vec<String>,
}

/// The removal of objects from the records of one application.
pub(super) struct Sweep<'a> {
    env: &'a Env,
    terms: Terms<'a>,
    /// The hub's word for the cause, such as `ClusterDeselected`.
    order: Option<&'a str>,
    judge: Judge<'a>,
    /// Whether a workload leaves, which may be the operator of a custom resource.
    has_operator: bool,
    deleted: Vec<String>,
    removed: Removed,
}

/// How far the removal of one object is.
enum ObjectRemoval {
    Done,
    /// With a description of the blocker, if there is one.
    Pending(Option<String>),
    /// It is released without its earlier values, and stays in the record to be checked again.
    Unrestored,
}

impl Sweep<'_> {
    /// Removes what is leaving as far as possible now. A failure does not stop the others.
    pub(super) async fn run(
        env: &Env,
        terms: Terms<'_>,
        remover: Remover<'_>,
        order: Option<&str>,
        listings: &mut [Listing],
    ) -> Removed {
        let labels = listings
            .first()
            .map_or_else(BTreeMap::new, |it| it.record.labels().clone());
        let mut terms: Terms<'_> = terms;
        terms.limits.policy = terms.limits.policy.or(Policy::of(&labels));
        let mut sweep = Sweep {
            env,
            terms,
            order,
            judge: Judge::new(env, terms, remover),
            has_operator: false,
            deleted: Vec::new(),
            removed: Removed::default(),
        };
        let holders: Vec<_> = listings.iter().map(|it| Holder::of(&it.record)).collect();
        let mut all = Vec::new();
        for (at, listing) in listings.iter_mut().enumerate() {
            all.extend(
                listing
                    .leaving
                    .drain(..)
                    .map(|it| (Tier::of((&it).into()), it, at)),
            );
        }
        all.sort();
        // The objects of a work without a set are deleted all at once, as in OCM.
        sweep.has_operator = terms.limits.policy.set.is_some()
            && all.iter().any(|it| may_be_operator((&it.1).into()));
        let is_final = order.is_some_and(|it| it != Cause::RolledBack.as_str());
        // The first tier that waits.
        let mut barrier = None::<Tier>;
        for (tier, resource, at) in all {
            // Do not retry an unreachable cluster for every object.
            let is_lost = sweep
                .removed
                .error
                .as_ref()
                .is_some_and(ApiError::is_unreachable);
            if is_lost || barrier.is_some_and(|it| tier >= it) {
                listings[at].leaving.push(resource);
                continue;
            }
            let (waits_for, is_undecided) = match Box::pin(sweep.remove(&resource, &holders[at]))
                .await
            {
                Ok(ObjectRemoval::Done) => continue,
                // A set that leaves the cluster cannot wait for someone to restore the values.
                Ok(ObjectRemoval::Unrestored) if is_final => continue,
                Ok(ObjectRemoval::Unrestored) => {
                    let name = Target::from(&resource).to_string();
                    sweep.removed.unrestored.push(name);
                    listings[at].leaving.push(resource);
                    continue;
                }
                Ok(ObjectRemoval::Pending(waits_for)) => (waits_for.clone(), waits_for.is_none()),
                Err(error) => {
                    let result = (
                        Some(format!("{}: {error}", Target::from(&resource))),
                        !error.is_forbidden(),
                    );
                    sweep.removed.error.get_or_insert(error);
                    result
                }
            };
            if tier == Tier::Custom && sweep.has_operator {
                barrier = Some(Tier::Ordinary);
            } else if is_undecided {
                // An object inside a container may turn out to be one that is kept.
                barrier.get_or_insert(Tier::Definition);
            }
            sweep.removed.waits_for = sweep.removed.waits_for.take().or(waits_for);
            listings[at].leaving.push(resource);
        }
        if let Some(holder) = holders.first() {
            sweep.record_events(holder);
        }
        sweep.removed
    }

    fn record_events(&mut self, holder: &Holder) {
        if let Some(cause) = self.terms.cause.filter(|_| !self.deleted.is_empty()) {
            // Namespaces and CRDs were deleted last. Name them first, so that a shortened note has them.
            self.deleted.reverse();
            let note = format!("deleted {}", self.deleted.join(", "));
            (self.env.events).of_record(&holder.owner, EventDraft::normal(cause.as_str(), note));
        }
        if !self.removed.kept.is_empty() {
            let note = format!("kept {}", self.removed.kept.join("; "));
            (self.env.events).of_record(&holder.owner, EventDraft::normal(events::KEPT, note));
        }
    }

    async fn remove(
        &mut self,
        resource: &AppliedManifestResourceMeta,
        holder: &Holder,
    ) -> Result<ObjectRemoval, ApiError> {
        let env = self.env;
        let (served, mut live) = match locate(&env.spoke, resource).await? {
            Located::At(served, Some(live)) => (served, live),
            Located::At(_, None) | Located::Gone => return Ok(ObjectRemoval::Done),
            Located::OutOfReach => {
                let what = format!("{} (no version of it is served)", Target::from(resource));
                return Ok(ObjectRemoval::Pending(Some(what)));
            }
        };
        let target = Target::from(&served);
        let verdict = self.judge.judge(&served, &live, holder).await?;
        let removal = &verdict.removal;
        let departure = Departure {
            id: target.id(),
            owner: &holder.owner,
            recorded_at: holder.since,
            cause: self.terms.cause,
            removal,
        };
        let giving_back = departure.giving_back(&live);
        // List the object as kept before releasing it, so that no crash leaves it unlisted.
        if let Removal::Release(why, _) = removal
            && verdict.is_protected
            && why.is_unasked()
        {
            let mut entry = self.entry(&served, &live, why, holder);
            entry.adopted |= giving_back.is_some();
            kept::add(&env.writer, &env.identity.agent_id, &entry).await?;
        }
        let mut gate = Gate::new(env, self.terms.limits, target);
        let (is_withdrawn, released) = match departure.restoration(&live) {
            None => {
                let policy = self.terms.limits.policy;
                let withdrawn = Box::pin(withdraw(&mut gate, &departure, policy, &mut live));
                (withdrawn.await?, ObjectRemoval::Done)
            }
            Some(restoration) => match Box::pin(restore(&mut gate, restoration, &mut live)).await {
                Ok(true) => (true, ObjectRemoval::Done),
                Ok(false) => (false, ObjectRemoval::Unrestored),
                Err(error) if error.is_conflict() => return Ok(ObjectRemoval::Pending(None)),
                Err(error) => {
                    self.removed.unrestored.push(target.to_string());
                    return Err(error);
                }
            },
        };
        if let Some(step) = departure.release(&live, is_withdrawn) {
            match gate.pass(&step, Some(&live)).await {
                Ok(stored) => live = stored.and_then(|it| it.live).unwrap_or(live),
                // Without our owner reference, the step would only have removed a Job's finalizer.
                Err(ApplyError::Denied(_)) => {}
                Err(ApplyError::Api(error))
                    if error.is_not_found() && !error.is_missing_route() =>
                {
                    return Ok(ObjectRemoval::Done);
                }
                // The object has changed, so the next pass decides again.
                Err(ApplyError::Api(error)) if error.is_conflict() => {
                    return Ok(ObjectRemoval::Pending(None));
                }
                Err(error) => return Err(error.into_request()),
            }
        }
        if let Some(step) = giving_back.filter(|_| matches!(released, ObjectRemoval::Done)) {
            match gate.pass(&step, Some(&live)).await {
                Ok(_) | Err(ApplyError::Denied(_)) => {}
                Err(error) => return Err(error.into_request()),
            }
        }
        let what = match removal {
            Removal::Forget | Removal::Release(Keep::Shared, _) => return Ok(released),
            Removal::Release(why, _) => {
                self.note_kept(resource, &live, why);
                return Ok(released);
            }
            Removal::Wait(Some(why)) => Some(format!("{target} ({why})")),
            Removal::Wait(None) => Some(describe_wait(target, Some(&live))),
            Removal::Delete(permit) => {
                let stored = gate.pass(&Step::Delete(permit.clone()), Some(&live)).await;
                let Some(stored) = stored.map_err(ApplyError::into_request)? else {
                    return Ok(ObjectRemoval::Pending(None));
                };
                self.deleted
                    .extend(stored.is_accepted.then(|| target.to_string()));
                match stored.live {
                    None => return Ok(ObjectRemoval::Done),
                    // An object that changed before the delete is undecided: the next pass may keep it.
                    Some(rest) => stored
                        .is_accepted
                        .then(|| describe_wait(target, Some(&rest))),
                }
            }
        };
        Ok(ObjectRemoval::Pending(what))
    }

    fn entry(
        &self,
        resource: &AppliedManifestResourceMeta,
        live: &Value,
        why: &Keep,
        holder: &Holder,
    ) -> Kept {
        let cause = self.order.or(self.terms.cause.map(Cause::as_str));
        Kept {
            set: self.terms.limits.policy.set.unwrap_or_default().to_owned(),
            kind: live["kind"].as_str().unwrap_or_default().to_owned(),
            object: Target::from(resource).entry(live),
            cause: cause.unwrap_or_default().to_owned(),
            reason: self.reason(resource, live, why),
            since: Timestamp::now(),
            adopted: Origin::of(resource.into(), live, holder.since) == Origin::Adopted,
        }
    }

    /// Says why an object stays, and warns if its finalizer needs an operator that may be leaving.
    fn reason(&self, resource: &AppliedManifestResourceMeta, live: &Value, why: &Keep) -> String {
        let is_at_risk = self.has_operator && why.is_unasked() && is_custom(&resource.group);
        match operator_finalizer(live).filter(|_| is_at_risk) {
            Some(finalizer) => format!(
                "{why}; its finalizer {finalizer} needs its operator, which may have left with the set's workloads"
            ),
            None => why.to_string(),
        }
    }

    fn note_kept(&mut self, resource: &AppliedManifestResourceMeta, live: &Value, why: &Keep) {
        let (cluster, object) = (self.env.cluster.as_str(), Target::from(resource));
        info!(cluster, %object, %why, "kept object");
        if holds_data(resource.into()) && *why != Keep::NoCause {
            let draft = EventDraft::normal(events::KEPT, format!("kept {object}, because {why}"));
            self.env.events.of_object(live, draft);
        }
        let why = self.reason(resource, live, why);
        self.removed.kept.push(format!("{object}, because {why}"));
        self.judge.kept.push(resource.clone());
    }
}

/// Notes the new origin of an orphan or of an object that goes to another work, or takes the work's
/// fields out of an adopted object. Returns whether it has done the latter.
async fn withdraw(
    gate: &mut Gate<'_>,
    departure: &Departure<'_>,
    policy: Policy<'_>,
    live: &mut Value,
) -> Result<bool, ApiError> {
    let abandonment = departure.abandonment(live, policy);
    let origin = abandonment.or_else(|| departure.handover(live, policy));
    let Some(step) = origin.or_else(|| departure.withdrawal(live)) else {
        return Ok(false);
    };
    let result = gate.pass(&step, Some(&*live)).await;
    match result {
        Ok(stored) => {
            if let Some(stored) = stored.and_then(|it| it.live) {
                *live = stored;
            }
            Ok(matches!(step, Step::Withdraw(_)))
        }
        // The object has come to depend on the fields, or a webhook refuses every change.
        Err(ApplyError::Api(ApiError::Refused(status))) if status.code < 429 => Ok(false),
        Err(ApplyError::Denied(_) | ApplyError::ClaimAtRisk(_)) => Ok(false),
        Err(error) => Err(error.into_request()),
    }
}

/// Gives an object its values from before the takeover. Returns whether it has all of them.
async fn restore(
    gate: &mut Gate<'_>,
    restoration: Restoration,
    live: &mut Value,
) -> Result<bool, ApiError> {
    let Some(step) = &restoration.step else {
        return Ok(restoration.is_complete);
    };
    let result = gate.pass(step, Some(&*live)).await;
    match result {
        Ok(stored) => {
            if let Some(stored) = stored.and_then(|it| it.live) {
                *live = stored;
            }
            Ok(restoration.is_complete)
        }
        Err(ApplyError::Api(error)) if error.is_conflict() => Err(error),
        // A field cannot be changed back, or a webhook refuses that.
        Err(ApplyError::Api(ApiError::Refused(status))) if status.code < 429 => Ok(false),
        Err(ApplyError::Denied(_) | ApplyError::ClaimAtRisk(_)) => Ok(false),
        Err(error) => Err(error.into_request()),
    }
}
