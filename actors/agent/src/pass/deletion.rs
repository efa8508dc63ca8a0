//! A pass over a work that is being deleted.
//!
//! ```text
//! delete the record ─► remove its objects ─► none left ─► release the record ─► release the work
//!                            │
//!                            └─ some left: report them, requeue
//! ```

use jiff::Timestamp;
use muster_api::constants::INVENTORY_ANNOTATION;
use muster_api::work::AppliedManifestWork;
use muster_work::apply::ledger::{LEDGER_ANNOTATION, Ledger};
use muster_work::executor::Rights;
use muster_work::ownership::Orphans;
use muster_work::removal::{CAUSE_ANNOTATION, Cause};
use serde_json::json;

use crate::client::calls::{ApiError, if_found};
use crate::client::{applied_work, inventory};
use crate::env::{Env, HubLiveness};
use crate::metrics::ReconcileResult;
use crate::pass::lineage;
use crate::pass::memory::Memory;
use crate::pass::outcome::Outcome;
use crate::pass::removal::{Removed, SIBLING_TIMEOUT, Sweep};
use crate::pass::work_status;
use crate::requeue::RequeueReasons;
use crate::work::Work;

/// The progress of removing a record.
pub(crate) enum Progress {
    /// Record and objects are gone.
    Gone,
    /// Something is still there.
    Waits {
        /// A description of the first blocker.
        what: String,
        /// A request that failed.
        error: Option<ApiError>,
    },
}

/// Evicts a record whose work is missing from the hub, as far as possible now.
pub(crate) async fn remove_record(
    env: &Env,
    record: &AppliedManifestWork,
) -> Result<Progress, ApiError> {
    // A user may have deleted the record of a work that the hub has yet to send.
    let is_missing = record.metadata.deletion_timestamp.is_none()
        || applied_work::eviction_start(record).is_some()
        || env.liveness() == HubLiveness::Always;
    let begun = applied_work::annotation(record, CAUSE_ANNOTATION).and_then(Cause::parse);
    let cause = begun.or(is_missing.then_some(Cause::Evicted));
    let ledger = applied_work::annotation(record, LEDGER_ANNOTATION).map(Ledger::parse);
    let rights = ledger.unwrap_or_default().rights;
    Box::pin(remove(env, record, cause, &Orphans::new(None), &rights)).await
}

/// Removes a record, as far as possible now. Without a cause, all its objects stay.
pub(crate) async fn remove(
    env: &Env,
    record: &AppliedManifestWork,
    cause: Option<Cause>,
    orphans: &Orphans<'_>,
    rights: &Rights,
) -> Result<Progress, ApiError> {
    let since = record.metadata.deletion_timestamp.as_ref();
    // After a crash, a terminating record without a cause would pass for one that a user has
    // deleted. An eviction has its start time to show, and may still be called off.
    let is_cause_first = cause == Some(Cause::WorkDeleted);
    if since.is_none() && !is_cause_first {
        applied_work::delete(&env.spoke, record).await?;
    }
    let may_wait = since.is_none_or(|since| {
        Timestamp::now().duration_since(since.0).unsigned_abs() < SIBLING_TIMEOUT
    });
    let record = &prepare(
        env,
        record,
        cause.filter(|_| *orphans == Orphans::new(None)),
    )
    .await?;
    if since.is_none() && is_cause_first {
        applied_work::delete(&env.spoke, record).await?;
    }
    let resources = applied_work::recorded(record).to_vec();
    let sweep = Sweep::new(env, record, cause, orphans, rights, may_wait);
    let Removed {
        pending,
        waits_for,
        error,
        ..
    } = sweep.run(resources).await;
    if pending.is_empty() {
        return Ok(match applied_work::release(&env.spoke, record).await? {
            None => Progress::Gone,
            Some(holder) => Progress::Waits {
                what: holder,
                error: None,
            },
        });
    }
    applied_work::record_resources(&env.spoke, record.clone(), pending).await?;
    Ok(Progress::Waits {
        what: waits_for.unwrap_or_else(|| "objects on the managed cluster".to_owned()),
        error,
    })
}

/// Makes a record that is to go list all its objects, and name the cause. With that, an agent can go
/// on that no longer has the work. It gets none if only the work knows which objects to orphan.
async fn prepare(
    env: &Env,
    record: &AppliedManifestWork,
    cause: Option<Cause>,
) -> Result<AppliedManifestWork, ApiError> {
    let cause = cause.map(Cause::as_str);
    let mut resources = inventory::unrecorded(&env.spoke, record).await?;
    resources.extend_from_slice(applied_work::recorded(record));
    let record = applied_work::record_resources(&env.spoke, record.clone(), resources).await?;
    let is_prepared = applied_work::annotation(&record, CAUSE_ANNOTATION) == cause
        && applied_work::inventory(&record).is_empty();
    if is_prepared || applied_work::recorded(&record).is_empty() {
        return Ok(record);
    }
    let annotations = json!({CAUSE_ANNOTATION: cause, INVENTORY_ANNOTATION: null});
    let owner = applied_work::owner(&record);
    // A record without our finalizer is gone already.
    let annotated = if_found(applied_work::annotate(&env.spoke, &owner, annotations).await)?;
    Ok(annotated.unwrap_or(record))
}

/// Advances the deletion of a work as far as possible.
pub(crate) async fn run(env: &Env, work: Work, mut memory: Memory) -> Outcome {
    if !work.has_finalizer() {
        // Only other finalizers remain.
        return Outcome::new(Some(work), memory, ReconcileResult::Deleted);
    }
    let name = applied_work::name_of(&env.identity, &work.name);
    let progress = match applied_work::get(&env.spoke, &name).await {
        Ok(None) => Ok(Progress::Gone),
        // A restored hub may repeat the deletion of an earlier work. Eviction decides instead.
        Ok(Some(record)) if lineage::is_of_another(&record, &work) => Ok(Progress::Gone),
        Ok(Some(record)) => {
            // The option may have changed just before the deletion, without a pass in between.
            let spec = work.spec().unwrap_or_default();
            let (option, rights) = (spec.delete_option, Rights::of(spec.executor.as_ref()));
            let (cause, orphans) = (Some(Cause::WorkDeleted), Orphans::new(option.as_ref()));
            Box::pin(remove(env, &record, cause, &orphans, &rights)).await
        }
        Err(error) => Err(error),
    };
    let (what, error) = match progress {
        Ok(Progress::Gone) => {
            memory.record = None;
            memory.subscriptions.clear();
            return match env.hub.remove_finalizer(&work).await {
                Ok(()) => Outcome::new(None, memory, ReconcileResult::Deleted),
                Err(error) => {
                    Outcome::new(Some(work), memory, ReconcileResult::Failed).failed(&error, "hub")
                }
            };
        }
        Ok(Progress::Waits { what, error }) => (what, error),
        Err(error) => (format!("the managed cluster: {error}"), Some(error)),
    };

    let now = Timestamp::now();
    let written = env
        .hub
        .patch_status(&work, |before| {
            work_status::deleting(before, Some(&what), work.generation, now)
        })
        .await;
    let mut outcome = Outcome::new(Some(work), memory, ReconcileResult::Pending);
    outcome.requeue = RequeueReasons {
        pending: true,
        ..RequeueReasons::default()
    };
    outcome.error = Some(what);
    if let Some(error) = error {
        outcome = outcome.failed(&error, "spoke");
    }
    match written {
        Ok(work) => outcome.work = work,
        Err(error) => outcome = outcome.failed(&error, "hub"),
    }
    outcome
}
