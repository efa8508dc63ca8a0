//! Stores the [peaks](muster_fleet::replicaset::Peaks) of a set in its annotation, so that the brake survives a restart.

use actix::Context;
use serde_json::json;
use tracing::warn;

use super::lookup::{RETRY_DELAY, Wake};
use super::state::{Reconcile, ReplicaSetAggregator};

impl ReplicaSetAggregator {
    /// Starts the write, unless the set has the peaks as they are.
    pub(super) fn store_peaks(&mut self, ctx: &mut Context<Self>) {
        if self.lookups.peaks.lookup.is_busy()
            || self.lookups.peaks.stored == *self.controller.set().peaks()
        {
            return;
        }
        let peaks = self.controller.set().peaks().clone();
        let uid = self.controller.object().map(|it| &it.metadata.uid);
        let response = self.patch_metadata(&json!({"uid": uid, "annotations": peaks.patch()}));
        self.lookups.peaks.lookup.start(
            ctx,
            |actor| &mut actor.lookups.peaks.lookup,
            response,
            Self::reconcile,
            |actor, written, _| {
                if let Err(error) = written {
                    warn!(
                        replica_set = %actor.id, error = error.text(),
                        "failed to record the number of clusters, retrying"
                    );
                    return Wake::After(RETRY_DELAY);
                }
                actor.lookups.peaks.stored = peaks;
                Wake::Now
            },
        );
    }
}
