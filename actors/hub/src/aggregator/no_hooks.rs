//! Tells the works of a deleted set that their agents are to skip the delete hooks.

use std::time::Duration;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use muster_work::annotations::NO_HOOKS_ANNOTATION;
use tracing::warn;

use super::lookups::Reconcile;
use super::state::ReplicaSetAggregator;
use super::work_annotations::annotate_works;
use crate::write_error::WriteError;

const RETRY_DELAY: Duration = Duration::from_secs(1);

impl ReplicaSetAggregator {
    /// Returns whether the deletion may go on. Otherwise `then` runs once the works are annotated,
    /// including those that are being deleted already.
    pub(super) fn pass_on_no_hooks(&mut self, then: Reconcile, ctx: &mut Context<Self>) -> bool {
        let Some(set) = self.view.as_ref().map(|it| &it.metadata) else {
            return true;
        };
        let value = set
            .annotations
            .as_ref()
            .and_then(|all| all.get(NO_HOOKS_ANNOTATION));
        if value.is_none_or(|it| it != "true") || self.no_hooks.told_for == set.uid {
            return true;
        }
        // A work that is being created would be missed.
        if self.no_hooks.is_busy || !self.in_flight.is_empty() {
            return false;
        }
        self.no_hooks.is_busy = true;
        let (client, id, uid) = (self.deps.client.clone(), self.id.clone(), set.uid.clone());
        let task = self.deps.io.run(Box::pin(async move {
            annotate_works(&client, &id, NO_HOOKS_ANNOTATION, |_| {
                Some("true".to_owned())
            })
            .await
        }));
        let told = async move { Ok::<_, WriteError>(task.await??) }.into_actor(self);
        ctx.spawn(told.map(move |told, actor, ctx| {
            let delay = if let Err(error) = told {
                let error = error.text();
                warn!(replica_set = %actor.id, error, "failed to tell works to skip hooks, retrying");
                RETRY_DELAY
            } else {
                actor.no_hooks.told_for = uid;
                Duration::ZERO
            };
            ctx.run_later(delay, move |actor, ctx| {
                actor.no_hooks.is_busy = false;
                then(actor, ctx);
            });
        }));
        false
    }
}
