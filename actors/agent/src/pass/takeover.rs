//! The pass of a work whose takeover has failed, in a set that has no release to go back to.
//!
//! The objects that were taken over leave the record as in a rollback, which deletes none of them. All
//! others stay as they are.

use muster_api::conditions;
use muster_api::constants::WORK_APPLIED;
use muster_contract::inventory::Inventory;
use muster_contract::reasons::{REASON_TAKEOVER_UNDONE, REASON_UNDOING_TAKEOVER};
use muster_work::protection::Origin;
use muster_work::removal::Cause;

use crate::client::applied_work::{self, Located, locate};
use crate::client::calls::ApiError;
use crate::client::inventory;
use crate::pass::prune;
use crate::pass::removal::Listing;
use crate::pass::state::Pass;
use crate::work::Work;

const UNDONE: &str = "the objects that were taken over have their earlier values again";
const UNDOING: &str = "the objects that were taken over have yet to get their earlier values back";

/// Returns whether a work has yet to give its objects back.
pub(super) fn is_due(work: &Work) -> bool {
    work.undoes_takeover()
        && conditions::find(&work.status().conditions, WORK_APPLIED)
            .is_none_or(|it| it.reason != REASON_TAKEOVER_UNDONE)
}

/// Gives the objects back. Returns the reason and the message of the condition `Applied`.
pub(super) async fn undo(pass: &mut Pass<'_>, inventories: &[Inventory]) -> (&'static str, String) {
    let result = Box::pin(give_back(pass, inventories)).await;
    // A retry brings no new generation, and must still count as a first apply.
    let memory = &mut *pass.memory;
    let pruning = std::mem::take(&mut memory.pruning);
    memory.applied.clear();
    memory.repairs.clear();
    memory.refused_since = None;
    match result {
        Ok(true) => (REASON_TAKEOVER_UNDONE, UNDONE.to_owned()),
        Ok(false) => {
            let unrestored = prune::describe_unrestored(&pruning);
            let message = unrestored.unwrap_or_else(|| UNDOING.to_owned());
            (REASON_UNDOING_TAKEOVER, message)
        }
        Err(error) => {
            pass.tally.failed(&error);
            (REASON_UNDOING_TAKEOVER, format!("{UNDOING}: {error}"))
        }
    }
}

/// Returns whether no object is left to give back.
async fn give_back(pass: &mut Pass<'_>, inventories: &[Inventory]) -> Result<bool, ApiError> {
    if !pass.limits.lets_write() {
        return Ok(false);
    }
    let (env, mut listings, mut unread) = (pass.env, Vec::new(), None);
    for name in &*pass.records.names {
        let Some(record) = applied_work::get(&env.spoke, name).await? else {
            continue;
        };
        let mut objects = inventory::unrecorded(&env.spoke, &record).await?;
        objects.extend_from_slice(applied_work::recorded(&record));
        let (mut staying, mut leaving) = (Vec::new(), Vec::new());
        for object in objects {
            let origin = match locate(&env.spoke, &object).await {
                Ok(Located::At(_, Some(live))) => Origin::annotated(&live),
                Ok(_) => None,
                Err(error) if error.is_unreachable() => return Err(error),
                Err(error) => {
                    unread = Some(error);
                    None
                }
            };
            if origin == Some(Origin::TakenOver) {
                leaving.push(object);
            } else {
                staying.push(object);
            }
        }
        listings.push(Listing {
            record,
            staying,
            leaving,
        });
    }
    let sweep = prune::sweep(pass, Cause::RolledBack, &mut listings, inventories);
    Box::pin(sweep).await;
    let is_done = listings.iter().all(|it| it.leaving.is_empty());
    for listing in listings {
        listing.store(env).await?;
    }
    unread.map_or(Ok(is_done), Err)
}
