//! Checks that a set still exists before a work that has vanished is created again.
//!
//! A work vanishes when the hub's store is restored, and the watch on sets may learn of that
//! later. A work that was recreated for a lost set would stay forever.

use std::sync::Arc;

use actix::Context;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt};
use muster_fleet::controller::SetView;
use tracing::warn;

use super::lookup::{Prerequisite, Wake};
use super::state::{Reconcile, ReplicaSetAggregator};
use crate::write_error::WriteError;

impl ReplicaSetAggregator {
    /// Starts the check, if it is due. Is met while the set is known to exist as it was last seen.
    pub(super) fn confirm_set(&mut self, ctx: &mut Context<Self>) -> Prerequisite {
        let check = &mut self.lookups.set_check;
        if check.lookup.is_busy() {
            return Prerequisite::Pending;
        }
        let Some(view) = self.controller.object().cloned().filter(|_| check.is_due) else {
            return Prerequisite::Met;
        };
        check.is_due = false;
        let response = self.request(is_current(self.deps.client.clone(), view));
        self.lookups.set_check.lookup.start(
            ctx,
            |actor| &mut actor.lookups.set_check.lookup,
            response,
            Self::reconcile,
            Self::set_checked,
        );
        Prerequisite::Pending
    }

    fn set_checked(&mut self, is_current: Result<bool, WriteError>, _: &mut Context<Self>) -> Wake {
        match is_current {
            Ok(true) => return Wake::Now,
            Ok(false) => {}
            Err(error) => warn!(
                replica_set = %self.id, error = error.text(),
                "failed to check that the set exists, retrying"
            ),
        }
        self.lookups.set_check.is_due = true;
        Wake::After(self.status.backoff.failed())
    }
}

/// Returns whether the server has this set, at this generation or a later one. The hub may list
/// sets, but not get them.
async fn is_current(client: Client, set: Arc<SetView>) -> Result<bool, WriteError> {
    let sets: Api<SetView> = Api::namespaced(client, &set.namespace().unwrap_or_default());
    let params = ListParams::default().fields(&format!("metadata.name={}", set.name_any()));
    let mut found = sets.list_metadata(&params).await?.into_iter();
    Ok(found.any(|it| it.uid() == set.uid() && it.metadata.generation >= set.metadata.generation))
}
