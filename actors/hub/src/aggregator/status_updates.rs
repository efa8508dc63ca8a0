//! Schedules and sends the status patches of a set.

use std::time::Duration;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use jiff::Timestamp;
use kube::api::{Patch, PatchParams, Request};
use kube::core::Resource;
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_contract::event_draft::EventDraft;
use muster_fleet::controller::SetView;
use muster_inspect::events::{offline_event, reasons, set_events};
use muster_runtime::events::reference;
use tokio::time::Instant;
use tracing::warn;

use super::state::{LastWrite, ReplicaSetAggregator, Reply, Status};
use super::status_builder::{Rollout, StatusPatch, build_status};
use crate::metrics;
use crate::write_error::WriteError;

/// The time between two status writes while they compete with writes of works.
const ROLLOUT_INTERVAL: Duration = Duration::from_millis(100);

impl ReplicaSetAggregator {
    /// Counts a repair that an agent has reported, and records an Event if the budget allows it.
    pub(super) fn drift_repaired(&mut self, cluster: &str, repair: &str) {
        metrics::drift_repaired();
        if self.status.drift_events.try_take(Instant::now()) {
            let note = format!("cluster {cluster}, {repair}");
            self.record_event(EventDraft::warning(reasons::DRIFT_REPAIRED, note));
        }
    }

    /// Writes the status as soon as the previous write has returned and the budget allows it. A
    /// quiet set shows each change at once, and a busy one batches what arrives in the meantime.
    pub(super) fn schedule_status(&mut self, ctx: &mut Context<Self>) {
        if self.status.last_write == LastWrite::InFlight
            || self.status.timer.is_set()
            || !self.status.dirty
            || self.controller.holds_status()
            || self.status.yields_to_works && self.is_writing_works()
        {
            return;
        }
        let delay = self.status.budget.delay(Instant::now());
        if delay.is_zero() {
            self.write_status(ctx);
        } else {
            self.schedule_status_after(delay, ctx);
        }
    }

    fn is_writing_works(&self) -> bool {
        self.controller.in_flight().len() > 1
    }

    fn schedule_status_after(&mut self, delay: Duration, ctx: &mut Context<Self>) {
        let timer = &mut self.status.timer;
        timer.set(ctx, delay, Self::schedule_status);
    }

    /// Returns whether `next` needs no write.
    pub(super) fn is_written(&self, next: &ManifestWorkReplicaSetStatus) -> bool {
        self.status.last_write == LastWrite::Stored && *next == self.status.stored
    }

    /// Starts a status patch if the status changed.
    fn write_status(&mut self, ctx: &mut Context<Self>) {
        self.status.dirty = false;
        let draft = self.controller.status();
        self.status.phase_gauge.observe(&draft);
        let next = build_status(draft, &self.status.stored, Timestamp::now());
        let held = self.controller.held_since(&next);
        self.status
            .phase_gauge
            .export(&self.id, self.controller.set(), held);
        // Here, the budget of the status also limits how often the paused clusters are compared.
        self.store_holds(ctx);
        if self.is_written(&next) {
            return;
        }
        self.status.budget.reserve(Instant::now());
        if self.is_writing_works() {
            self.status.yields_to_works = true;
            ctx.run_later(ROLLOUT_INTERVAL, |actor, ctx| {
                actor.status.yields_to_works = false;
                actor.schedule_status(ctx);
            });
        }
        let task = self.patch_status(next);
        self.status.last_write = LastWrite::InFlight;
        ctx.spawn(task.into_actor(self).map(|result, actor, ctx| {
            actor.status_written(result, ctx);
        }));
    }

    /// Encodes and sends `next` on a worker, and returns it once it is stored.
    pub(super) fn patch_status(
        &self,
        next: ManifestWorkReplicaSetStatus,
    ) -> Reply<ManifestWorkReplicaSetStatus> {
        let client = self.deps.client.clone();
        let url = SetView::url_path(&(), Some(&self.id.namespace));
        let name = self.id.name.clone();
        let uid = self
            .controller
            .object()
            .and_then(|view| view.metadata.uid.clone());
        let only_feedback = self.has_stored(&Rollout::of(&next));
        self.request(async move {
            let patch = Patch::Merge(StatusPatch::new(uid.as_deref(), &next, only_feedback));
            let params = PatchParams::default();
            let request = Request::new(url).patch_subresource("status", &name, &params, &patch)?;
            // The watch delivers the same object, so the response is not decoded.
            client.request_text(request).await?;
            Ok::<_, WriteError>(next)
        })
    }

    /// Returns whether the last write and the watch agree that the set's status shows `rollout`.
    fn has_stored(&self, rollout: &Rollout<'_>) -> bool {
        let mut watched = self
            .controller
            .object()
            .into_iter()
            .map(|view| Rollout::of(&view.status));
        self.status.last_write == LastWrite::Stored
            && Rollout::of(&self.status.stored) == *rollout
            && watched.any(|watched| watched == *rollout)
    }

    /// Records a Kubernetes Event for the set.
    pub(super) fn record_event(&self, event: EventDraft) {
        if let (Some(events), Some(view)) = (&self.deps.events, self.controller.object()) {
            let (version, kind) = (SetView::api_version(&()), SetView::kind(&()));
            events.record(reference(&version, &kind, &view.metadata), event);
        }
    }

    fn status_written(
        &mut self,
        result: Result<ManifestWorkReplicaSetStatus, WriteError>,
        ctx: &mut Context<Self>,
    ) {
        self.status.last_write = match result {
            Ok(_) => LastWrite::Stored,
            Err(_) => LastWrite::Failed,
        };
        metrics::status_patched(result.is_ok());
        match result {
            Ok(written) => {
                self.status.backoff.succeeded();
                let mut events = set_events(&self.status.stored, &written);
                // With a CRD that drops the blockers, a new hub does not know what was reported.
                let (before, now) = (&self.status.stored, &written);
                if before.blockers.is_some() || before.conditions != now.conditions {
                    let [before, now] = [before, now].map(|it| it.blockers.as_deref());
                    events.extend(offline_event(
                        before.unwrap_or_default(),
                        now.unwrap_or_default(),
                    ));
                }
                for event in events {
                    if event.reason == reasons::REMOVAL_PENDING {
                        warn!(replica_set = %self.id, removal = event.note, "announced a mass removal");
                    }
                    self.record_event(event);
                }
                self.status.stored = written;
                self.record_history();
                self.schedule_status(ctx);
            }
            Err(error) if error.is_not_found() => {} // the watch will report the deletion
            Err(error) => {
                let delay = self.status.backoff.failed();
                warn!(
                    replica_set = %self.id, error = error.text(), ?delay,
                    "failed to write the status, retrying"
                );
                self.status.dirty = true;
                self.schedule_status_after(delay, ctx);
            }
        }
    }

    /// Records the status that has just been written, and announces its milestones.
    fn record_history(&mut self) {
        let generation = self
            .controller
            .object()
            .and_then(|view| view.metadata.generation);
        let is_current = generation == self.status.stored.observed_generation;
        let Some(template) = self.controller.set().template_hash().filter(|_| is_current) else {
            return;
        };
        let (release, tally) = (
            self.controller.set().release_number().unwrap_or(0),
            self.controller.set().tally(),
        );
        let Status {
            history, stored, ..
        } = &mut self.status;
        for passed in history.record(&self.id, release, template, stored, &tally) {
            let sender = self.deps.notifications.as_ref();
            if sender.is_some_and(|it| it.try_send(passed).is_err()) {
                warn!(replica_set = %self.id, "dropped a notification, because too many are waiting");
            }
        }
    }
}
