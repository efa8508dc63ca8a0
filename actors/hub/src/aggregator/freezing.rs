//! Tells the works of a set of its [freeze](muster_work::freeze), and ends that on time.

use std::time::Duration;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use muster_work::freeze::{FROZEN_ANNOTATION, FROZEN_UNTIL_ANNOTATION, Freeze};
use serde_json::json;
use tracing::warn;

use super::lookups::Reconcile;
use super::state::ReplicaSetAggregator;
use super::work_annotations::annotate_works;
use crate::views::{ObjectName, SetView};
use crate::write_error::WriteError;

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The wall clock can jump, so no timer runs longer.
const MAX_DELAY: Duration = Duration::from_secs(60);

impl ReplicaSetAggregator {
    /// Starts the writes, unless the works know the freeze as it is.
    pub(super) fn reconcile_freeze(&mut self, then: Reconcile, ctx: &mut Context<Self>) {
        let state = &mut self.freezing;
        let (now, stored) = (Timestamp::now(), &state.stored);
        let next_end = stored.0.values().min().filter(|_| !state.timer.is_set());
        if let Some(end) = next_end.filter(|end| **end > now) {
            let delay = now.duration_until(*end).unsigned_abs().min(MAX_DELAY);
            state.timer.set(ctx, delay, then);
        }
        let is_known = *stored == state.told && stored.0.values().all(|end| *end > now);
        // A work that is being created would be missed.
        let is_writing = || {
            self.in_flight
                .iter()
                .any(|it| stored.until(&it.cluster).is_some())
        };
        if is_known || state.is_busy || is_writing() {
            return;
        }
        state.is_busy = true;
        let version = self
            .view
            .as_ref()
            .and_then(|it| it.metadata.resource_version.clone());
        let told = tell(
            self.deps.client.clone(),
            self.id.clone(),
            version,
            stored.clone(),
        );
        let task = self.deps.io.run(Box::pin(told));
        let told = async move { task.await? }.into_actor(self);
        ctx.spawn(told.map(move |told: Result<Freeze, WriteError>, actor, ctx| {
            match told {
                Ok(told) => actor.freezing.told = told,
                Err(error) if error.is_conflict() => {}
                Err(error) => {
                    let error = error.text();
                    warn!(replica_set = %actor.id, error, "failed to freeze or unfreeze works, retrying");
                }
            }
            // The watch has yet to bring the set without the entries that have ended.
            let is_settled = actor.freezing.told == actor.freezing.stored;
            let delay = if is_settled { Duration::ZERO } else { RETRY_DELAY };
            ctx.run_later(delay, move |actor, ctx| {
                actor.freezing.is_busy = false;
                actor.freezing.timer.cancel(ctx);
                then(actor, ctx);
            });
        }));
    }
}

/// Annotates the works, and then removes what has ended from the set. Returns the rest.
async fn tell(
    client: Client,
    set: ObjectName,
    version: Option<String>,
    stored: Freeze,
) -> Result<Freeze, WriteError> {
    let (freeze, params) = (stored.at(Timestamp::now()), &PatchParams::default());
    let until = |cluster: &str| freeze.until(cluster).map(|it| it.to_string());
    annotate_works(&client, &set, FROZEN_UNTIL_ANNOTATION, until).await?;
    if freeze != stored {
        let annotations = json!({FROZEN_ANNOTATION: freeze.annotation()});
        let patch = json!({"metadata": {"resourceVersion": version, "annotations": annotations}});
        let sets = Api::<SetView>::namespaced(client, &set.namespace);
        sets.patch_metadata(&set.name, params, &Patch::Merge(patch))
            .await?;
    }
    Ok(freeze)
}
