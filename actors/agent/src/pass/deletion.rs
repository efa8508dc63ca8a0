//! A pass over a work that is being deleted.
//!
//! ```text
//! delete the record ─► remove its objects ─► none left ─► release the record ─► release the work
//!                            │
//!                            └─ some left: report them, requeue
//! ```

use jiff::Timestamp;
use muster_api::work::AppliedManifestWork;

use crate::client::applied_work::{self, Removed};
use crate::client::calls::ApiError;
use crate::env::Env;
use crate::metrics::ReconcileResult;
use crate::pass::memory::Memory;
use crate::pass::outcome::Outcome;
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

/// Removes a record and the objects it owns, as far as possible now.
pub(crate) async fn remove_record(
    env: &Env,
    record: &AppliedManifestWork,
) -> Result<Progress, ApiError> {
    if record.metadata.deletion_timestamp.is_none() {
        applied_work::delete(&env.spoke, record).await?;
    }
    let owner = applied_work::owner(record);
    let resources = applied_work::recorded(record).to_vec();
    let Removed {
        pending,
        waits_for,
        error,
    } = applied_work::remove(&env.spoke, &owner, resources).await;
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

/// Advances the deletion of a work as far as possible.
pub(crate) async fn run(env: &Env, work: Work, mut memory: Memory) -> Outcome {
    if !work.has_finalizer() {
        // Only other finalizers remain.
        return Outcome::new(Some(work), memory, ReconcileResult::Deleted);
    }
    let name = applied_work::name_of(&env.identity, &work.name);
    let progress = match applied_work::get(&env.spoke, &name).await {
        Ok(None) => Ok(Progress::Gone),
        Ok(Some(record)) => remove_record(env, &record).await,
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
