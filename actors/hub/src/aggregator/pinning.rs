//! Keeps the snapshots of a set's Secrets up to date.

use std::sync::Arc;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use muster_fleet::replicaset::Pins;
use tracing::warn;

use super::lookups::Reconcile;
use super::secrets::pin;
use super::state::ReplicaSetAggregator;
use crate::write_error::WriteError;

impl ReplicaSetAggregator {
    /// Starts taking snapshots, if that is due. Returns whether the set waits for its first ones.
    pub(super) fn pin_secrets(&mut self, then: Reconcile, ctx: &mut Context<Self>) -> bool {
        let (Some(view), Some(compiled)) = (self.view.clone(), self.compiled.clone()) else {
            return false;
        };
        let blueprint = Arc::clone(&compiled.config.blueprint);
        let waits = !blueprint.variations().is_pinned() && self.pinning.error.is_none();
        if self.pinning.is_busy
            || !std::mem::take(&mut self.pinning.is_due)
            || compiled.error.is_some()
        {
            return waits;
        }
        if blueprint.variations().secret_refs.is_empty()
            && Pins::read(&view.metadata) == Pins::default()
        {
            self.pinning.error = None;
            return false;
        }
        self.pinning.is_busy = true;
        let task = self
            .deps
            .io
            .run(pin(self.deps.client.clone(), view, blueprint));
        let pinned = async move { task.await? }.into_actor(self);
        ctx.spawn(
            pinned.map(move |result: Result<(), WriteError>, actor, ctx| {
                let (pinning, mut delay) = (&mut actor.pinning, std::time::Duration::ZERO);
                match &result {
                    Ok(()) => pinning.backoff.succeeded(),
                    // Its creation is an event.
                    Err(WriteError::NoSecret(..)) => {}
                    Err(_) => (pinning.is_due, delay) = (true, pinning.backoff.failed()),
                }
                let error = result
                    .err()
                    .filter(|it| !it.is_conflict())
                    .map(|it| it.text());
                if let Some(error) = error.as_ref().filter(|_| error != pinning.error) {
                    warn!(replica_set = %actor.id, error, "failed to read the Secrets, retrying");
                }
                if std::mem::replace(&mut pinning.error, error) != pinning.error {
                    actor.course_changed();
                }
                ctx.run_later(delay, move |actor, ctx| {
                    actor.pinning.is_busy = false;
                    then(actor, ctx);
                });
                then(actor, ctx);
            }),
        );
        waits
    }
}
