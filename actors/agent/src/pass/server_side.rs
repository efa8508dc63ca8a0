//! Writes an object by server-side apply.

use std::sync::Arc;

use muster_work::apply::server_side::{
    IgnoreFieldsError, Intent, IntentPlan, LastIntent, add_owner, conflicts_only_with_own_updates,
    require_uid,
};
use muster_work::ownership::{OwnerChange, references_of};
use muster_work::protection::{OVERWRITTEN_ANNOTATION, is_intact};
use serde_json::Value;

use crate::client::spoke::{Spoke, Target, Verb, metadata_patch};
use crate::metrics::{self, Write};
use crate::pass::apply_error::ApplyError;
use crate::pass::evaluation::blocking;
use crate::pass::scaling::ClaimKeeper;

/// Maximum number of attempts on conflicts. Upstream allows as many for a whole pass.
pub(super) const CONFLICT_TRIES: usize = 4;

/// A write of an object's content.
#[derive(Debug)]
pub(super) struct Written {
    /// The object before it.
    pub(super) before: Option<Value>,
    /// The server's warnings; empty if there were none.
    pub(super) warnings: String,
}

/// What is known of the earlier applies of an object.
#[derive(Debug)]
pub(super) struct Earlier {
    pub(super) last: Option<LastIntent>,
    /// Fields from the agent's earlier updates are taken over before every apply. In a first pass,
    /// they are taken over even if the applied fields already match, because another strategy may
    /// have added fields in the meantime.
    pub(super) is_first_pass: bool,
    /// Whether this work, and no other, has applied the object.
    pub(super) is_ours_alone: bool,
}

/// Applies to the object as it was read. A conflict with another manager is not retried.
pub(super) async fn apply_intent(
    spoke: &Spoke,
    target: Target<'_>,
    intent: &Arc<Intent>,
    live: Option<Value>,
    owner: &OwnerChange,
    earlier: Earlier,
    claims: ClaimKeeper<'_>,
) -> Result<(Value, Option<Written>), ApplyError> {
    let mark = || {
        [(OVERWRITTEN_ANNOTATION.to_owned(), "true".into())]
            .into_iter()
            .collect()
    };
    let live = match live {
        Some(live) if intent.overwrites(&live) => Some(spoke.mark(target, &live, mark()).await?),
        live => live,
    };
    let (mut live, mut plan) = planned(intent, live, earlier.last).await;
    let mut written = None;

    let mut taken_over = false;
    let mut tries = CONFLICT_TRIES;
    while let (Ok(next), Some(object)) = (&plan, &live)
        && (earlier.is_first_pass || matches!(next, IntentPlan::Apply(_)))
        && tries > 0
        && let Some(patch) = intent
            .preparation(object, earlier.is_ours_alone)
            .or_else(|| release_patch(object, intent, owner))
    {
        tries -= 1;
        let current = match spoke.merge::<Value>(target, &patch).await {
            Ok(patched) => {
                taken_over = true;
                Some(patched)
            }
            Err(error) if error.is_conflict() && tries > 0 => spoke.get(target).await?,
            Err(error) => return Err(error.into()),
        };
        (live, plan) = planned(intent, current, None).await;
    }
    let (mut live, mut wrote) = match (plan?, live) {
        (IntentPlan::Unchanged, live) => {
            let wrote = if taken_over {
                Write::Update
            } else {
                Write::None
            };
            (live.unwrap_or_default(), wrote)
        }
        (IntentPlan::Apply(mut object), live) => {
            match &live {
                None => add_owner(&mut object, owner),
                Some(live) => {
                    require_uid(&mut object, live);
                    claims.keep(live, &object).await?;
                }
            }
            let write = live.as_ref().map_or(Write::Create, |_| Write::Update);
            let manager = intent.manager();
            let apply = |force| spoke.write(target, Verb::Apply { manager, force }, &object, false);
            // A value that is replaced cannot be given back, so the object has to know first.
            let intact = live.as_ref().filter(|it| is_intact(it));
            let (applied, warnings) = match apply(intent.force() && intact.is_none()).await {
                Err(error) if conflicts_only_with_own_updates(manager, error.causes()) => {
                    apply(true).await?
                }
                Err(error) if error.is_field_conflict() && intent.force() => {
                    let live = intact.ok_or(error)?;
                    let live = spoke.mark(target, live, mark()).await?;
                    if let Some(patch) = intent.preparation(&live, earlier.is_ours_alone) {
                        spoke.merge::<Value>(target, &patch).await?;
                    }
                    apply(true).await?
                }
                applied => applied?,
            };
            written = Some(Written {
                before: live,
                warnings,
            });
            (applied, write)
        }
    };
    let mut tries = CONFLICT_TRIES;
    while let Some(patch) =
        owner_patch(&live, owner).or_else(|| release_patch(&live, intent, owner))
    {
        tries -= 1;
        match spoke.merge(target, &patch).await {
            Ok(patched) => {
                live = patched;
                if wrote == Write::None {
                    wrote = Write::Update;
                }
                break;
            }
            // Another writer was faster, and the owner references may have changed.
            Err(error) if error.is_conflict() && tries > 0 => {
                live = spoke.get(target).await?.ok_or(error)?;
            }
            Err(error) => return Err(error.into()),
        }
    }
    if written.is_some()
        && let Some(patch) = intent.preparation(&live, earlier.is_ours_alone)
    {
        // The next apply prepares what it needs, so a conflict does no harm.
        live = spoke.merge(target, &patch).await.unwrap_or(live);
    }
    if let Some(written) = &mut written
        && let Some(additions) = intent.additions(&live)
    {
        let separator = if written.warnings.is_empty() {
            ""
        } else {
            "; "
        };
        written.warnings = format!("{}{separator}{additions}", written.warnings);
    }
    metrics::applied(wrote);
    Ok((live, written))
}

/// The patch that keeps the next apply from removing the owner reference, if it would.
fn release_patch(live: &Value, intent: &Intent, owner: &OwnerChange) -> Option<Value> {
    let fields = intent.release_owner(live, owner)?;
    Some(metadata_patch(live, "managedFields", &fields))
}

/// Plans the request, on a blocking thread if that may be slow.
pub(crate) async fn planned(
    intent: &Arc<Intent>,
    live: Option<Value>,
    last: Option<LastIntent>,
) -> (Option<Value>, Result<IntentPlan, IgnoreFieldsError>) {
    let (is_costly, intent) = (intent.is_costly(), Arc::clone(intent));
    let plan = move || {
        let plan = intent.plan(live.as_ref(), last.as_ref());
        (live, plan)
    };
    if is_costly {
        blocking(plan).await
    } else {
        plan()
    }
}

/// Returns the patch that corrects the owner reference, if needed.
pub(super) fn owner_patch(live: &Value, owner: &OwnerChange) -> Option<Value> {
    let references = owner.merge(&references_of(live))?;
    Some(metadata_patch(live, "ownerReferences", &references))
}
