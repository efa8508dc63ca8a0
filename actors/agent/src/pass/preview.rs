//! Finds out, for a dry run, what would become of the objects that leave a set.

use jiff::Timestamp;
use kube::ResourceExt;
use muster_api::work::{AppliedManifestResourceMeta, AppliedManifestWork, ManifestResourceMeta};
use muster_contract::diff::Diff;
use muster_contract::dry_run::{DryRun, Effect, Removals, Stake};
use muster_contract::inventory::Item;
use muster_work::ownership::{ObjectId, references_of};
use muster_work::plan::departure::Tier;
use muster_work::plan::gate::Limits;
use muster_work::protection::{Policy, deletes_its_claims, holds_data};
use muster_work::removal::{Cause, Keep, Removal};

use crate::apply_error::ApplyError;
use crate::client::calls::ApiError;
use crate::client::spoke::{Detail, Target};
use crate::client::{applied_work, inventory};
use crate::env::Env;
use crate::gate::{Reader, Sight};
use crate::object_key::key_of;
use crate::pass::judge::{Holder, Judge, Terms};
use crate::pass::occupants::Remover;
use crate::pass::state::Pass;
use crate::pass::work_status::{ManifestReport, ReadOutcome};

/// What the preview of one removal passes on to the next.
struct Removing<'a> {
    env: &'a Env,
    /// The records of the set.
    records: &'a [AppliedManifestWork],
    limits: Limits<'a>,
    judge: Judge<'a>,
}

impl Removing<'_> {
    async fn preview(
        &mut self,
        mut object: AppliedManifestResourceMeta,
    ) -> Result<(Effect, Stake), ApiError> {
        let reader = Reader::new(self.env, self.limits.rights);
        let mut live = match reader.get(Target::from(&object)).await? {
            Sight::Found(live) => live,
            Sight::Absent => return Ok((Effect::Update(Diff::default()), Stake::None)),
            Sight::Hidden => return Ok((Effect::Keep(Keep::Denied.to_string()), Stake::None)),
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

/// Adds a report for each object that would leave a set.
pub(super) async fn try_removals(
    pass: &mut Pass<'_>,
    asked: &Removals,
    reports: &mut Vec<ManifestReport>,
) {
    let mut objects = Vec::new();
    for item in &asked.objects {
        // The preview keeps its own estimate for a type that the cluster lacks.
        if let Ok(object) = inventory::resolve(&pass.env.spoke, item).await {
            objects.push((object, item.gvk().kind));
        }
    }
    objects.sort_by_key(|(object, _)| Tier::of(object.into()));
    if objects.is_empty() {
        return;
    }
    let listed = pass.env.spoke.list(Target::record(""), Detail::Full);
    let records = listed.await.map(|mut all: Vec<AppliedManifestWork>| {
        all.retain(|it| applied_work::set_of(it) == Some(&asked.set));
        all
    });
    let known = records.as_deref().unwrap_or_default();
    let recorded = known.first().map(|it| Policy::of(it.labels()));
    let policy = pass.limits.policy.or(recorded.unwrap_or_default());
    // The hub adds its kinds to the works of the set, and not to a dry run.
    let ledger = known.first().map(applied_work::ledger).unwrap_or_default();
    let limits = Limits {
        policy,
        kinds: &ledger.kinds,
        ..pass.limits
    };
    let terms = Terms {
        orphans: Some(&pass.parts[0].orphans),
        ..Terms::new(Some(Cause::ManifestRemoved), limits)
    };
    let remover = Remover::Set {
        label: &asked.set,
        remaining: &asked.remaining,
    };
    let mut removing = Removing {
        env: pass.env,
        records: known,
        limits,
        judge: Judge::new(pass.env, terms, remover),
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
        // Its manifests may differ only in a namespace, which its kind does not have.
        let is_same = |it: &Item| {
            (it.gvk().group, it.gvk().kind, it.name()) == (&*meta.group, kind, &*meta.name)
        };
        let remains = meta.namespace.is_empty() && asked.remaining.iter().any(is_same);
        let outcome = match &records {
            _ if remains || pass.tally.objects.contains_key(&*key_of(&meta)) => {
                Ok((Effect::Update(Diff::default()), Stake::None))
            }
            Ok(_) => Box::pin(removing.preview(object)).await,
            Err(error) => Err(error.clone()),
        };
        let (generation, now) = (pass.parts[0].work.generation, Timestamp::now());
        let mut derived = vec![DryRun::complete(generation, now)];
        if let Ok((effect, stake)) = &outcome {
            derived.extend([
                pass.tally.drifted(effect, generation),
                stake.condition(generation, now),
            ]);
        }
        let applied = outcome.map(drop).map_err(|it| ApplyError::from(it).into());
        reports.push(ManifestReport {
            derived: Some(derived),
            ..ManifestReport::new(meta, applied, ReadOutcome::Found)
        });
    }
}
