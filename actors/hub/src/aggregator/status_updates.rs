//! When and how an aggregator writes the status of its set.

use std::time::Duration;

use actix::{ActorFutureExt, AsyncContext, Context, SpawnHandle, WrapFuture};
use jiff::Timestamp;
use kube::api::{Patch, PatchParams, Request};
use kube::core::Resource;
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_core::events::{Happening, of_set};
use muster_runtime::events::reference;
use tokio::time::Instant;
use tracing::warn;

use super::state::ReplicaSetAggregator;
use super::status_builder;
use crate::metrics;
use crate::views::SetView;
use crate::write_error::WriteError;

impl ReplicaSetAggregator {
    /// Writes the status at once if the last write is longer ago than the coalescing time, else at
    /// its end: the first change is seen immediately, a burst costs one write per interval, and the
    /// last state always arrives.
    pub(super) fn schedule_status(&mut self, ctx: &mut Context<Self>) {
        if self.status_writes.in_flight
            || self.status_writes.timer.is_some()
            || !self.status_writes.due
        {
            return;
        }
        let coalesce = self.deps.settings.coalesce;
        let elapsed = self
            .status_writes
            .last
            .map_or(coalesce, |last| last.elapsed());
        if elapsed >= coalesce {
            self.write_status(ctx);
        } else {
            self.status_later(coalesce.saturating_sub(elapsed), ctx);
        }
    }

    fn status_later(&mut self, delay: Duration, ctx: &mut Context<Self>) {
        self.status_writes.timer = Some(ctx.run_later(delay, |actor, ctx| {
            actor.status_writes.timer = None;
            actor.schedule_status(ctx);
        }));
    }

    /// Starts the status patch, if it changes anything. Returns whether one is under way.
    fn write_status(&mut self, ctx: &mut Context<Self>) {
        self.status_writes.due = false;
        let draft = self.draft();
        self.counted.follow(&draft);
        let next = status_builder::status(draft, &self.status, Timestamp::now());
        if next == self.status {
            return;
        }
        self.status_writes.in_flight = true;
        self.status_writes.last = Some(Instant::now());
        let task = self.patch_status(next);
        ctx.spawn(task.into_actor(self).map(|result, actor, ctx| {
            actor.status_written(result, ctx);
        }));
    }

    /// Encodes and sends `next` on a worker, and returns it once it is stored.
    pub(super) fn patch_status(
        &self,
        next: ManifestWorkReplicaSetStatus,
    ) -> impl Future<Output = Result<ManifestWorkReplicaSetStatus, WriteError>> + use<> {
        let client = self.deps.client.clone();
        let url = SetView::url_path(&(), Some(&self.id.namespace));
        let name = self.id.name.clone();
        let task = self.deps.io.run(async move {
            let patch = Patch::Merge(status_builder::patch(&next));
            let params = PatchParams::default();
            let request = Request::new(url).patch_subresource("status", &name, &params, &patch)?;
            // The watch delivers the same object, so the response is not decoded.
            client.request_text(request).await?;
            Ok::<_, WriteError>(next)
        });
        async move { task.await? }
    }

    /// Tells what has happened to the set as an Event.
    pub(super) fn tell(&self, happening: Happening) {
        if let (Some(events), Some(view)) = (&self.deps.events, &self.view) {
            let (version, kind) = (SetView::api_version(&()), SetView::kind(&()));
            events.tell(reference(&version, &kind, &view.metadata), happening);
        }
    }

    fn status_written(
        &mut self,
        result: Result<ManifestWorkReplicaSetStatus, WriteError>,
        ctx: &mut Context<Self>,
    ) {
        self.status_writes.in_flight = false;
        metrics::status_patched(result.is_ok());
        match result {
            Ok(written) => {
                self.status_writes.backoff.succeeded();
                for happening in of_set(&self.status, &written) {
                    self.tell(happening);
                }
                self.status = written;
                self.schedule_status(ctx);
            }
            Err(error) if error.is_not_found() => {} // the set is gone; the watch will say so
            Err(error) => {
                let delay = self.status_writes.backoff.failed();
                warn!(
                    replica_set = %self.id, error = error.text(), ?delay,
                    "failed to write the status, retrying"
                );
                self.status_writes.due = true;
                self.status_later(delay, ctx);
            }
        }
    }
}
