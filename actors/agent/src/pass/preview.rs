//! What happens before a write, or in its place: the check of the adoption policy, and the dry run.

use jiff::Timestamp;
use muster_api::Condition;
use muster_api::work::ManifestResourceMeta;
use muster_core::adoption;
use muster_core::apply::server_side::{IntentPlan, conflicts_only_with_own_updates};
use muster_core::apply::{Desired, History, UpdatePlan, plan_update};
use muster_core::diff::Diff;
use muster_core::dry_run::Effect;
use muster_core::ownership::{Owner, OwnerChange};
use serde_json::Value;

use crate::client::spoke::{DryWrite, Spoke, Target};
use crate::pass::apply::{ApplyError, Wanted, planned};
use crate::pass::state::Pass;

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
        &self,
        meta: &ManifestResourceMeta,
        wanted: Wanted,
        manifest: &Desired,
        owner: &Owner,
    ) -> Result<Effect, ApplyError> {
        let unchanged = self.extras.dry_run.unwrap_or_default();
        let is_known =
            usize::try_from(meta.ordinal).is_ok_and(|at| unchanged.binary_search(&at).is_ok());
        let history = if is_known {
            History::AppliedBefore
        } else {
            History::Unapplied
        };
        dry_run(
            &self.env.spoke,
            Target::from(meta),
            wanted,
            manifest,
            owner,
            history,
        )
        .await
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

/// Sends the write that a pass would send as a dry run, and returns its effect.
async fn dry_run(
    spoke: &Spoke,
    target: Target<'_>,
    wanted: Wanted,
    manifest: &Desired,
    owner: &Owner,
    history: History<'_>,
) -> Result<Effect, ApplyError> {
    let unchanged = Ok(Effect::Update(Diff::default()));
    let live: Option<Value> = spoke.get(target).await?;
    // The owner reference would be that of another work.
    let owner = OwnerChange::new(owner.clone(), false);
    let result = match wanted {
        Wanted::CreateOnly(_) if live.is_some() => return unchanged,
        Wanted::Update(desired) | Wanted::CreateOnly(desired) => {
            match plan_update(&desired, live.as_ref(), &owner, history) {
                UpdatePlan::Unchanged => return unchanged,
                UpdatePlan::Recreate(_) => {
                    return Ok(Effect::Recreate(
                        manifest.missing_in(&live.unwrap_or_default()),
                    ));
                }
                UpdatePlan::Create(object) => {
                    spoke.dry_run(target, DryWrite::Create, &object).await
                }
                UpdatePlan::Replace(object) => {
                    spoke.dry_run(target, DryWrite::Replace, &object).await
                }
            }
        }
        Wanted::ServerSideApply(intent) => {
            let (_, plan) = planned(&intent, live.clone(), None).await;
            let IntentPlan::Apply(object) = plan? else {
                return unchanged;
            };
            let manager = intent.manager();
            let apply = |force| spoke.dry_run(target, DryWrite::Apply { manager, force }, &object);
            match apply(intent.force()).await {
                Err(error) if conflicts_only_with_own_updates(manager, error.causes()) => {
                    apply(true).await
                }
                result => result,
            }
        }
    };
    match (result, live) {
        (Ok(after), Some(live)) => Ok(Effect::Update(Diff::between(&live, &after))),
        // The namespace may be among the manifests, and a dry run has not created it.
        (Err(error), _) if !error.is_missing_namespace() => Err(error.into()),
        // What the server adds to a new object differs from cluster to cluster.
        _ => Ok(drift(manifest, None)),
    }
}
