//! Stores the [`Peaks`] of a set in its annotation, so that the brake survives a restart.

use std::time::Duration;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use kube::Api;
use kube::api::{Patch, PatchParams};
use muster_fleet::replicaset::Peaks;
use serde_json::json;
use tracing::warn;

use super::lookups::Reconcile;
use super::state::ReplicaSetAggregator;
use crate::views::SetView;
use crate::write_error::WriteError;

const RETRY_DELAY: Duration = Duration::from_secs(1);

impl ReplicaSetAggregator {
    /// Starts the write, unless the set has the peaks as they are.
    pub(super) fn store_peaks(&mut self, then: Reconcile, ctx: &mut Context<Self>) {
        if self.peaks.is_busy || self.peaks.stored == *self.set.peaks() {
            return;
        }
        self.peaks.is_busy = true;
        let peaks = self.set.peaks().clone();
        let uid = self.view.as_ref().map(|it| &it.metadata.uid);
        let patch = Patch::Merge(json!({"metadata": {"uid": uid, "annotations": peaks.patch()}}));
        let sets: Api<SetView> = Api::namespaced(self.deps.client.clone(), &self.id.namespace);
        let name = self.id.name.clone();
        let task = self.deps.io.run(async move {
            let params = PatchParams::default();
            sets.patch_metadata(&name, &params, &patch).await.map(drop)
        });
        let written = async move {
            task.await??;
            Ok(peaks)
        }
        .into_actor(self);
        ctx.spawn(written.map(move |written: Result<Peaks, WriteError>, actor, ctx| {
            let delay = match written {
                Ok(peaks) => {
                    actor.peaks.stored = peaks;
                    Duration::ZERO
                }
                Err(error) => {
                    let error = error.text();
                    warn!(replica_set = %actor.id, error, "failed to record the number of clusters, retrying");
                    RETRY_DELAY
                }
            };
            ctx.run_later(delay, move |actor, ctx| {
                actor.peaks.is_busy = false;
                then(actor, ctx);
            });
        }));
    }
}
