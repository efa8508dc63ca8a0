//! Compares each deletion on a cluster with what the user has done, whatever the hub has written.

use std::time::Duration;

use super::history::key;
use super::state::State;
use super::violation::{Checked, require};
use crate::objects::{self, Fields, cluster_name};
use crate::observer::Change;
use crate::plan::Role;
use crate::process::EVICTION_GRACE;

/// Fails if a change deletes an object without a cause. Each cause justifies one deletion.
pub(crate) fn check_cause(state: &mut State, change: &Change, now: Duration) -> Checked {
    let is_workload = objects::WORKLOADS.iter().any(|it| it.0 == change.resource);
    let (Role::Agent(cluster), true) = (change.place, change.is_deleted && is_workload) else {
        return Ok(());
    };
    let (cluster, ledger) = (cluster_name(cluster), &mut state.ledger);
    if ledger.deleted_objects.contains(change.object.uid())
        || change.resource == objects::WIDGETS && ledger.deleted_crds.contains(&cluster)
    {
        return Ok(());
    }
    let causes = ledger.intent.causes.get_mut(&key(&cluster, &change.object));
    if let Some(causes) = causes.filter(|it| **it > 0) {
        *causes -= 1;
        return Ok(());
    }
    let first_restore = state.history.restores.first();
    let is_evicted = first_restore.is_some_and(|at| now >= *at + EVICTION_GRACE);
    require!(DeletionsHaveACause, is_evicted, "{change}");
    Ok(())
}
