//! Starts the writes of a set's works, and handles their responses.

use std::sync::Arc;
use std::time::Duration;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use jiff::Timestamp;
use muster_contract::event_draft::EventDraft;
use muster_contract::wanted::Wanted;
use muster_fleet::release::Provenance;
use muster_fleet::replicaset::{RemovalCause, RemovalOrder, WorkAction, WorkKey, owner_label};
use muster_inspect::events::reasons;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::state::{Reconcile, ReplicaSetAggregator};
use super::work_requests::{self, WorkRequest, WriteOutcome};
use super::work_template::WorkTemplate;
use crate::metrics;
use crate::write_error::WriteError;

/// Maximum concurrent writes per set. At 5 ms per write this allows 6,400 writes per second, more
/// than a real API server handles. The limit leaves room for other sets.
const MAX_IN_FLIGHT: usize = 32;

impl ReplicaSetAggregator {
    /// Fills the free slots with the writes of one cluster after another. Retries come last,
    /// so that failing clusters cannot starve the others.
    pub(super) fn start_writes(&mut self, ctx: &mut Context<Self>) {
        while self.works.in_flight.len() < MAX_IN_FLIGHT {
            let actions = self.set.take_actions(1);
            if !actions.is_empty() {
                self.write_works(&actions, ctx);
            } else if let Some(key) = self.works.failing.take_retry() {
                self.set.retry(&key);
                let actions = self.set.take_actions(1);
                self.write_works(&actions, ctx);
                if !self.works.in_flight.contains(&key) {
                    self.works.failing.remove(&key); // no longer wanted
                    self.status.dirty = true;
                }
            } else {
                // While all slots are busy, the next response does the timer's job.
                return self.schedule_retry(ctx);
            }
        }
    }

    /// One cluster may need several actions, such as patching one work and deleting another.
    fn write_works(&mut self, actions: &[WorkAction], ctx: &mut Context<Self>) {
        for action in actions {
            let key = action.key();
            if self.works.in_flight.contains(key) || self.works.failing.is_waiting(key) {
                continue; // requeued by its response or its retry
            }
            if matches!(action, WorkAction::Delete { .. }) && self.works.deleted.contains(key) {
                continue; // already requested; the watch will confirm it
            }
            self.write_work(action, ctx);
        }
    }

    /// Schedules a reconcile for the next retry of a failed write.
    fn schedule_retry(&mut self, ctx: &mut Context<Self>) {
        let at = self.works.failing.next_retry();
        if self.timers.retry.is_set() && self.timers.retry_at == at {
            return;
        }
        self.timers.retry_at = at;
        match at.map(|at| at - Instant::now()) {
            Some(delay) => self.timers.retry.set(ctx, delay, Self::reconcile),
            None => self.timers.retry.cancel(ctx),
        }
    }

    /// Returns what the work of a write is made from, unless that has yet to be read.
    fn work_template(&mut self, action: &WorkAction) -> Option<WorkTemplate> {
        let cluster = &action.key().cluster;
        let compiled = self.inputs.compiled.as_deref();
        let delivery = self.set.delivery(cluster);
        let has_spec = !matches!(
            action,
            WorkAction::Delete { .. }
                | WorkAction::EndConsent { .. }
                | WorkAction::Patch {
                    template: false,
                    ..
                }
        );
        let blueprint = match delivery.earlier.as_ref().filter(|_| has_spec) {
            None => self.inputs.renderer.as_ref()?,
            Some(earlier) => {
                let Some(loaded) = self.revisions.earlier.get(&earlier.hash) else {
                    let waiting = self.revisions.awaited.entry(earlier.hash).or_default();
                    waiting.insert(action.key().clone());
                    return None;
                };
                loaded
            }
        };
        let own = compiled.filter(|_| delivery.earlier.is_none());
        Some(WorkTemplate {
            values: self.inputs.shared.values.borrow().get(cluster).cloned(),
            blueprint: Arc::clone(blueprint),
            mark: delivery.mark,
            goes_back: delivery.is_rollback || own.is_some_and(|it| it.is_undone),
            failure: delivery.failure,
            // Nothing soaks outside a release.
            min_success_time: (compiled.filter(|it| it.config.checks_health))
                .map(|_| own.map_or(Duration::ZERO, |_| self.set.min_success_time(cluster))),
            released: own.and_then(|_| Provenance::start_of(&self.inputs.view.as_ref()?.metadata)),
            set_generation: own.and_then(|_| self.inputs.view.as_ref()?.metadata.generation),
            undone_to: own.and_then(|it| it.undone_to.clone()),
            consent: own.and_then(|_| self.set.policy().consent.as_ref()?.to_prune(cluster)),
            wanted: Wanted::default(),
            safeguard: self.set.safeguard(action.key()),
            part: match action {
                WorkAction::Part { part, .. } => *part,
                _ => 0,
            },
        })
    }

    fn write_work(&mut self, action: &WorkAction, ctx: &mut Context<Self>) {
        let Some(template) = self.work_template(action) else {
            return;
        };
        let key = action.key().clone();
        let consent = self.set.policy().consent.as_ref();
        let (goes_back, revision) = (template.goes_back, template.blueprint.hash());
        let mut request = WorkRequest::new(action, &self.set, template);
        let blueprint = request.replacement().map(|it| Arc::clone(&it.blueprint));
        let wanted = blueprint.map(|it| self.find_wanted(&key, it));
        let kind = match request {
            WorkRequest::Create { .. } => "create",
            WorkRequest::Patch(_) | WorkRequest::EndConsent => "patch",
            WorkRequest::Delete => "delete",
        };
        let cause = match action {
            WorkAction::Delete { cause, .. } => *cause,
            // The only other write that can end in a deletion is that of a surplus part.
            _ => RemovalCause::PartRemoved,
        };
        let order = RemovalOrder {
            cause,
            goes_back,
            consent,
        };
        let may_delete = matches!(action, WorkAction::Delete { .. } | WorkAction::Part { .. });
        let work = self.set.work(&key).filter(|_| may_delete);
        let order = work.and_then(|it| order.patch(&key.cluster, &it.labels, Timestamp::now()));
        let order = match action {
            WorkAction::Delete { .. } => self.with_keeping(&key, order),
            _ => order,
        };
        self.works.in_flight.insert(key.clone());
        debug!(
            replica_set = %self.id, cluster = key.cluster.as_str(), work = key.name.as_str(), kind,
            "writing work"
        );
        let owner = owner_label(&self.id.namespace, &self.id.name);
        let (client, work) = (self.deps.client.clone(), key.clone());
        let outcome = self.request(async move {
            if let Some((template, wanted)) = request.replacement().zip(wanted) {
                template.wanted = wanted.await?;
            }
            work_requests::send(client, work, owner, request, order).await
        });
        ctx.spawn(outcome.into_actor(self).map(move |result, actor, ctx| {
            if matches!(result, Ok(WriteOutcome::DeleteAccepted { .. })) {
                actor.report_deletion(&key, cause);
            }
            if let Err(error @ WriteError::Render(_)) = &result {
                if actor.set.template_hash() == Some(revision) {
                    actor.set.set_unrendered(&key.cluster, error.text());
                } else if goes_back {
                    actor.set.give_up_return(&key.cluster);
                }
            }
            actor.write_finished(key, kind, result, ctx);
        }));
    }

    fn report_deletion(&self, key: &WorkKey, cause: RemovalCause) {
        let (cluster, work) = (key.cluster.as_str(), key.name.as_str());
        info!(replica_set = %self.id, cluster, work, cause = cause.as_str(), "deleted work");
        metrics::work_deleted(cause);
        let note = format!("deleted the work in cluster {cluster}");
        self.record_event(EventDraft::normal(cause.as_str(), note));
    }

    fn write_finished(
        &mut self,
        key: WorkKey,
        kind: &'static str,
        result: Result<WriteOutcome, WriteError>,
        ctx: &mut Context<Self>,
    ) {
        self.works.in_flight.remove(&key);
        let is_gone = self.works.gone_in_flight.remove(&key);
        let retry = key.clone();
        metrics::work_written(kind, result.is_ok());
        match result {
            Ok(WriteOutcome::Work(facts)) => {
                self.recovered(&key);
                if let Some(mut facts) = facts.filter(|_| !is_gone) {
                    self.works.written_labels.intern(&mut facts.labels);
                    self.work_changed(key, Some(*facts));
                }
            }
            // A live set waits for the watch, which may yet deliver earlier states of the work.
            Ok(WriteOutcome::DeleteAccepted { is_gone: true }) if self.deleting() => {
                self.recovered(&key);
                self.work_changed(key, None);
            }
            Ok(WriteOutcome::DeleteAccepted { .. }) => {
                self.recovered(&key);
                // The watch may have been faster, and then nothing would remove the key again.
                if self.set.work(&key).is_some() {
                    self.works.deleted.insert(key);
                }
            }
            Ok(WriteOutcome::Absent) => {
                self.recovered(&key);
                self.work_changed(key, None);
            }
            Err(error) => return self.write_failed(&key, kind, &error, ctx),
        }
        // `reconcile` skipped this work while the write was in flight.
        self.set.retry(&retry);
        self.status.dirty = true;
        self.reconcile(ctx);
    }

    fn recovered(&mut self, key: &WorkKey) {
        if self.works.failing.remove(key) {
            info!(
                replica_set = %self.id, cluster = key.cluster.as_str(),
                "work write succeeded after earlier failures"
            );
        }
    }

    fn write_failed(
        &mut self,
        key: &WorkKey,
        kind: &str,
        error: &WriteError,
        ctx: &mut Context<Self>,
    ) {
        let text = error.text();
        let previous = self.works.failing.error(key);
        let is_repeated = previous == Some(&text);
        if previous.is_none() {
            let note = format!("cluster {}: {text}", key.cluster);
            self.record_event(EventDraft::warning(reasons::WRITE_REFUSED, note));
        }
        let delay = self.works.failing.insert(key.clone(), text.clone());
        let (cluster, work) = (key.cluster.as_str(), key.name.as_str());
        // A whole fleet may fail for hours, and the status keeps showing the error.
        if is_repeated {
            debug!(replica_set = %self.id, cluster, work, kind, ?delay, "retry failed");
        } else {
            warn!(
                replica_set = %self.id, cluster, work, kind, ?delay, error = text,
                "failed to write a work, retrying"
            );
            self.status.dirty = true;
        }
        self.reconcile(ctx);
    }
}
