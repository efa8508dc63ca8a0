//! Stores the [holds](muster_fleet::replicaset::Holds) of a set in its annotation, where every view reads them.

use actix::Context;
use jiff::Timestamp;
use muster_fleet::replicaset::{HELD_SINCE_ANNOTATION, Holds};
use serde_json::json;
use tracing::warn;

use super::lookup::{RETRY_DELAY, Wake};
use super::state::ReplicaSetAggregator;

impl ReplicaSetAggregator {
    /// Starts the write, unless the set has the holds as they are.
    pub(super) fn store_holds(&mut self, ctx: &mut Context<Self>) {
        let is_active = self.can_reconcile() && !self.controller.is_deleting();
        let Some(set) = self.controller.object().filter(|_| is_active) else {
            return;
        };
        let state = &mut self.lookups.holds;
        state.known = state.known.renewed(self.controller.set(), Timestamp::now());
        let stored = Holds::read(set.metadata.annotations.as_ref());
        if state.lookup.is_busy() || state.known == stored {
            return;
        }
        let annotations = json!({HELD_SINCE_ANNOTATION: state.known.annotation()});
        let metadata = json!({"uid": set.metadata.uid, "annotations": annotations});
        let response = self.patch_metadata(&metadata);
        self.lookups.holds.lookup.start(
            ctx,
            |actor| &mut actor.lookups.holds.lookup,
            response,
            Self::store_holds,
            |actor, written, _| {
                if let Err(error) = written {
                    warn!(
                        replica_set = %actor.id, error = error.text(),
                        "failed to record the start of a pause, retrying"
                    );
                    return Wake::AfterBackoff;
                }
                // The watch has yet to bring the annotation.
                Wake::After(RETRY_DELAY)
            },
        );
    }
}
