//! What happens before a write, or in its place: the check of the adoption policy, and the dry run.

use jiff::Timestamp;
use kube::ResourceExt;
use muster_api::Condition;
use muster_api::work::{AppliedManifestResourceMeta, AppliedManifestWork, ManifestResourceMeta};
use muster_work::adoption;
use muster_work::apply::runs::has_finished;
use muster_work::apply::server_side::{IntentPlan, conflicts_only_with_own_updates};
use muster_work::apply::{Desired, History, UpdatePlan, plan_update};
use muster_work::diff::Diff;
use muster_work::dry_run::{DryRun, Effect, Removals, Stake};
use muster_work::ownership::{ObjectId, Owner, OwnerChange, references_of};
use muster_work::protection::{Policy, deletes_its_claims, holds_data};
use muster_work::removal::{Cause, Keep, Removal};
use serde_json::Value;

use crate::client::calls::ApiError;
use crate::client::spoke::{Detail, Spoke, Target, Verb};
use crate::client::{applied_work, inventory};
use crate::env::Env;
use crate::object_key::key_of;
use crate::pass::apply::Wanted;
use crate::pass::apply_error::ApplyError;
use crate::pass::judge::{Holder, Judge, Terms};
use crate::pass::occupants::Remover;
use crate::pass::removal::{recreation, removal_order};
use crate::pass::server_side::planned;
use crate::pass::state::Pass;
use crate::pass::work_status::{ManifestReport, ReadOutcome};
use crate::pass::write::Subject;

/// What the preview of one removal passes on to the next.
struct Removing<'a> {
    env: &'a Env,
    /// The records of the set.
    records: &'a [AppliedManifestWork],
    judge: Judge<'a>,
}

impl Removing<'_> {
    async fn preview(
        &mut self,
        mut object: AppliedManifestResourceMeta,
    ) -> Result<(Effect, Stake), ApiError> {
        let Some(mut live) = self.env.spoke.get::<Value>(Target::from(&object)).await? else {
            return Ok((Effect::Update(Diff::default()), Stake::None));
        };
        // All works of the set let go of it, so they count as one.
        let (mut record, mut references) = (None, Vec::new());
        for reference in references_of(&live) {
            let of_set = (self.records.iter()).find(|it| it.name_any() == reference.name);
            if of_set.is_none() || record.is_none() {
                references.push(reference);
            }
            record = record.or(of_set);
        }
        live["metadata"]["ownerReferences"] = serde_json::json!(references);
        object.uid = live["metadata"]["uid"].as_str().unwrap_or_default().into();
        let holder = record.map_or_else(Holder::default, Holder::of);
        let verdict = self.judge.judge(&object, &live, &holder).await?;
        let id = ObjectId::from(&object);
        let delete = Effect::Delete(verdict.contents.describe(id));
        Ok(match verdict.removal {
            Removal::Release(Keep::NoConsent, _) => (delete, Stake::Deleted),
            Removal::Delete(_)
                if !verdict.is_protected && (holds_data(id) || deletes_its_claims(&live)) =>
            {
                (delete, Stake::Deleted)
            }
            Removal::Delete(_) | Removal::Wait(_) => (delete, Stake::None),
            Removal::Forget => (
                Effect::Keep("the set does not own it".to_owned()),
                Stake::None,
            ),
            Removal::Release(why, _) => {
                let is_listed = verdict.is_protected && why.is_unasked();
                self.judge
                    .kept
                    .extend((why != Keep::Shared).then_some(object));
                let stake = if is_listed { Stake::Kept } else { Stake::None };
                (Effect::Keep(why.to_string()), stake)
            }
        })
    }
}

impl Pass<'_> {
    /// Fails if the object exists, and the policy does not let the work have it.
    pub(super) async fn may_adopt(
        &mut self,
        meta: &ManifestResourceMeta,
        manifest: &Desired,
    ) -> Result<(), ApplyError> {
        let live = self.env.spoke.get::<Value>(Target::from(meta)).await;
        match live.inspect_err(|error| self.failed(error))? {
            Some(live) => Ok(adoption::check(&self.extras.adoption, manifest, &live)?),
            None => Ok(()),
        }
    }

    /// Takes the place of a write in a dry run.
    pub(super) async fn try_write(
        &mut self,
        subject: Subject<'_>,
        wanted: Wanted,
        manifest: &Desired,
    ) -> Result<Effect, ApplyError> {
        let Subject { meta, owner, .. } = subject;
        let (spoke, target) = (&self.env.spoke, Target::from(meta));
        let unchanged = self.extras.dry_run.unwrap_or_default();
        let is_known =
            usize::try_from(meta.ordinal).is_ok_and(|at| unchanged.binary_search(&at).is_ok());
        let history = if is_known {
            History::AppliedBefore
        } else {
            History::Unapplied
        };
        let is_job = (target.group, target.resource) == ("batch", "jobs");
        if is_job && is_known {
            // It may have finished and gone, and does not run again.
            return Ok(Effect::Update(Diff::default()));
        }
        let live: Option<Value> = spoke.get(target).await?;
        let tried = dry_run(
            spoke,
            target,
            wanted,
            manifest,
            owner,
            history,
            live.as_ref(),
        )
        .await;
        if let Some(live) = live.filter(|_| subject.may_recreate)
            && match &tried {
                Ok(_) => is_job && has_finished(&live),
                Err(error) => error.request().is_some_and(ApiError::is_immutable),
            }
            && let Removal::Delete(_) =
                Box::pin(recreation(self.env, target, &live, self.replacer(owner))).await?
        {
            return Ok(Effect::Recreate(manifest.missing_in(&live)));
        }
        let (effect, warnings) = tried?;
        self.memory.warnings.insert(subject.key.into(), warnings);
        Ok(effect)
    }

    /// Adds a report for each object that would leave a set.
    pub(super) async fn try_removals(
        &mut self,
        asked: &Removals,
        reports: &mut Vec<ManifestReport>,
    ) {
        let mut objects = Vec::new();
        for item in &asked.objects {
            // The preview keeps its own estimate for a type that the cluster lacks.
            if let Ok(object) = inventory::resolve(&self.env.spoke, item).await {
                objects.push((object, item.gvk().kind));
            }
        }
        objects.sort_by_key(|(object, _)| removal_order(object.into()));
        if objects.is_empty() {
            return;
        }
        let listed = self.env.spoke.list(applied_work::target(""), Detail::Full);
        let records = listed.await.map(|mut all: Vec<AppliedManifestWork>| {
            all.retain(|it| applied_work::set_of(it) == Some(&asked.set));
            all
        });
        let known = records.as_deref().unwrap_or_default();
        let recorded = known.first().map(|it| Policy::of(it.labels()));
        let (rights, orphans) = (self.memory.ledger.rights.clone(), self.orphans.clone());
        let terms = Terms {
            cause: Some(Cause::ManifestRemoved),
            policy: self.work.policy().or(recorded.unwrap_or_default()),
            rights: &rights,
            orphans: Some(&orphans),
            consent: None,
        };
        let remover = Remover::Set {
            label: &asked.set,
            remaining: &asked.remaining,
        };
        let mut removing = Removing {
            env: self.env,
            records: known,
            judge: Judge::new(self.env, terms, remover),
        };
        for (object, kind) in objects {
            let meta = ManifestResourceMeta {
                ordinal: i32::try_from(reports.len()).unwrap_or(i32::MAX),
                group: object.group.clone(),
                version: object.version.clone(),
                kind: kind.to_owned(),
                resource: object.resource.clone(),
                namespace: object.namespace.clone(),
                name: object.name.clone(),
            };
            let outcome = match &records {
                _ if self.objects.contains_key(&*key_of(&meta)) => {
                    Ok((Effect::Update(Diff::default()), Stake::None))
                }
                Ok(_) => Box::pin(removing.preview(object)).await,
                Err(error) => Err(error.clone()),
            };
            let (generation, now) = (self.work.generation, Timestamp::now());
            let mut derived = vec![DryRun::complete(generation, now)];
            if let Ok((effect, stake)) = &outcome {
                derived.extend([self.drifted(effect), stake.condition(generation, now)]);
            }
            let applied = outcome.map(drop).map_err(|it| ApplyError::from(it).into());
            reports.push(ManifestReport {
                derived: Some(derived),
                ..ManifestReport::new(meta, applied, ReadOutcome::Found)
            });
        }
    }

    /// Returns the condition that reports an effect.
    pub(super) fn drifted(&mut self, effect: &Effect) -> Condition {
        effect.condition(
            &mut self.extras.diff_bytes_left,
            self.work.generation,
            Timestamp::now(),
        )
    }
}

/// Returns how an object differs from its manifest, without asking the server.
pub(crate) fn drift(manifest: &Desired, live: Option<&Value>) -> Effect {
    match live {
        Some(live) => Effect::Update(manifest.missing_in(live)),
        None => Effect::Create(manifest.missing_in(&Value::Null)),
    }
}

/// Sends the write that a pass would send as a dry run, and returns its effect and warnings.
async fn dry_run(
    spoke: &Spoke,
    target: Target<'_>,
    wanted: Wanted,
    manifest: &Desired,
    owner: &Owner,
    history: History<'_>,
    live: Option<&Value>,
) -> Result<(Effect, String), ApplyError> {
    let unchanged = Ok((Effect::Update(Diff::default()), String::new()));
    // The owner reference would be that of another work.
    let owner = OwnerChange::new(owner.clone(), false);
    let result = match wanted {
        Wanted::CreateOnly(_) if live.is_some() => return unchanged,
        Wanted::Update(desired) | Wanted::CreateOnly(desired) => {
            match plan_update(&desired, live, &owner, history) {
                UpdatePlan::Unchanged => return unchanged,
                UpdatePlan::Recreate(_) => {
                    let missing = manifest.missing_in(live.unwrap_or(&Value::Null));
                    return Ok((Effect::Recreate(missing), String::new()));
                }
                UpdatePlan::Create(object) => {
                    spoke.write(target, Verb::Create, &object, true).await
                }
                UpdatePlan::Replace(object) => {
                    spoke.write(target, Verb::Replace, &object, true).await
                }
            }
        }
        Wanted::ServerSideApply(intent) => {
            let (_, plan) = planned(&intent, live.cloned(), None).await;
            let IntentPlan::Apply(object) = plan? else {
                return unchanged;
            };
            let manager = intent.manager();
            let apply = |force| spoke.write(target, Verb::Apply { manager, force }, &object, true);
            let result = match live.and_then(|it| intent.prediction(it)) {
                Some(update) => spoke.write(target, Verb::Replace, &update, true).await,
                None => apply(intent.force()).await,
            };
            match result {
                Err(error) if conflicts_only_with_own_updates(manager, error.causes()) => {
                    apply(true).await
                }
                result => result,
            }
        }
    };
    match (result, live) {
        (Ok((after, warnings)), Some(live)) => {
            Ok((Effect::Update(Diff::between(live, &after)), warnings))
        }
        // The namespace may be among the manifests, and a dry run has not created it.
        (Err(error), _) if !error.is_missing_namespace() => Err(error.into()),
        // What the server adds to a new object differs from cluster to cluster.
        (result, _) => Ok((drift(manifest, None), result.unwrap_or_default().1)),
    }
}
