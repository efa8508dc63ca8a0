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
use muster_work::protection::Policy;
use muster_work::removal::{CAUSE_ANNOTATION, Cause};
use serde_json::json;
use tracing::warn;

use crate::client::calls::{ApiError, if_found};
use crate::client::{applied_work, inventory};
use crate::env::{Env, HubLiveness};
use crate::metrics::ReconcileResult;
use crate::pass::judge::Terms;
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
    Box::pin(remove_without_work(env, record, cause)).await
}

/// Removes a record by what it says itself. Without a cause, all its objects stay.
pub(crate) async fn remove_without_work(
    env: &Env,
    record: &AppliedManifestWork,
    cause: Option<Cause>,
) -> Result<Progress, ApiError> {
    let terms = Terms {
        cause,
        policy: Policy::default(),
        rights: &recorded_rights(record),
        orphans: None,
        consent: None,
    };
    Box::pin(remove(env, record, terms, None)).await
}

fn recorded_rights(record: &AppliedManifestWork) -> Rights {
    let ledger = applied_work::annotation(record, LEDGER_ANNOTATION).map(Ledger::parse);
    ledger.unwrap_or_default().rights
}

/// Removes the record of a work that is being deleted.
async fn remove_with_work(
    env: &Env,
    record: &AppliedManifestWork,
    work: &Work,
) -> Result<Progress, ApiError> {
    // The option may have changed just before the deletion, without a pass in between.
    let spec = work.spec().unwrap_or_default();
    let orphans = Orphans::new(spec.delete_option.as_ref());
    let (policy, order) = (work.policy(), work.removal.as_deref());
    if policy.is_on() && policy.set.is_some() && order.is_none() && orphans != Orphans::All {
        // The record waits for the work that the set writes next, or else for its eviction.
        let (cluster, name) = (env.cluster.as_str(), work.name.as_str());
        warn!(
            cluster,
            work = name,
            "work was not deleted by its set, keeping its objects"
        );
        let lost = json!({CAUSE_ANNOTATION: Cause::WorkLost.as_str()});
        if_found(applied_work::annotate(&env.spoke, &applied_work::owner(record), lost).await)?;
        return Ok(Progress::Gone);
    }
    // A deletion event has no spec.
    let rights = if spec.workload.manifests.is_empty() {
        recorded_rights(record)
    } else {
        Rights::of(spec.executor.as_ref())
    };
    let is_rollback = order == Some(Cause::RolledBack.as_str());
    let terms = Terms {
        cause: Some(if is_rollback {
            Cause::RolledBack
        } else {
            Cause::WorkDeleted
        }),
        policy,
        rights: &rights,
        orphans: Some(&orphans).filter(|it| **it != Orphans::new(None)),
        consent: work.consent.as_deref(),
    };
    Box::pin(remove(env, record, terms, order)).await
}

/// Removes a record, as far as possible now.
async fn remove(
    env: &Env,
    record: &AppliedManifestWork,
    terms: Terms<'_>,
    order: Option<&str>,
) -> Result<Progress, ApiError> {
    let since = record.metadata.deletion_timestamp.as_ref();
    // After a crash, a terminating record without a cause would pass for one that a user has
    // deleted. An eviction has its start time to show, and may still be called off.
    let is_cause_first = matches!(terms.cause, Some(Cause::WorkDeleted | Cause::RolledBack));
    if since.is_none() && !is_cause_first {
        applied_work::delete(&env.spoke, record).await?;
    }
    let may_wait = since.is_none_or(|since| {
        Timestamp::now().duration_since(since.0).unsigned_abs() < SIBLING_TIMEOUT
    });
    let record = &prepare(env, record, terms.cause.filter(|_| terms.orphans.is_none())).await?;
    if since.is_none() && is_cause_first {
        applied_work::delete(&env.spoke, record).await?;
    }
    let resources = applied_work::recorded(record).to_vec();
    let sweep = Sweep::new(env, record, terms, order, may_wait);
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
        Ok(Some(record)) => Box::pin(remove_with_work(env, &record, &work)).await,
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
