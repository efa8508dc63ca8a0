//! Sends the requests of the controller on the workers, and gives it their responses.

use std::sync::Arc;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use muster_contract::event_draft::EventDraft;
use muster_fleet::controller::{
    Controller, Failed, Input, Lane, Request, Response, WorkRequest, WorkWrite, WriteOutcome,
};
use muster_fleet::release::RevisionId;
use muster_fleet::replicaset::{RemovalCause, RevisionWrite, WorkKey, owner_label};
use muster_inspect::events::reasons;
use serde_json::json;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::state::{Listing, Reconcile, ReplicaSetAggregator, Reply};
use super::{parts, revisions, secrets, work_requests};
use crate::write_error::WriteError;
use crate::{metrics, right_of_way};

/// The names of a write in the metrics.
#[derive(Debug, Clone, Copy)]
enum Counted {
    Nothing,
    Revision(&'static str),
    Work(&'static str, RemovalCause),
}

impl ReplicaSetAggregator {
    /// Starts all requests that are due. Each response triggers another reconcile.
    pub(super) fn start_requests(&mut self, ctx: &mut Context<Self>) {
        while let Some(lane) = self.retries.take_due() {
            self.take(Input::Retry(lane));
        }
        for request in self.due_requests(ctx) {
            self.start_request(request, ctx);
        }
        let failed = self.controller.failed_writes();
        let is_over = |it: &Lane| matches!(it, Lane::Work(key) if !failed.contains_key(key));
        self.retries.prune(failed.len() + 8, is_over);
        let at = self.retries.next();
        if !self.timers.retry.is_set() || self.timers.retry_at != at {
            self.timers.retry_at = at;
            match at.map(|at| at - Instant::now()) {
                Some(delay) => self.timers.retry.set(ctx, delay, Self::reconcile),
                None => self.timers.retry.cancel(ctx),
            }
        }
    }

    /// Asks the controller, which makes way for a busy set that has changed later.
    fn due_requests(&mut self, ctx: &mut Context<Self>) -> Vec<Request> {
        let (changed, now) = (self.changed, Instant::now());
        let makes_way = self.shared.right_of_way.borrow().holds_back(changed, now);
        self.controller.make_way(makes_way);
        let requests = self.control(Controller::requests);
        let is_writing = self.controller.in_flight().next().is_some();
        if makes_way && is_writing && !self.timers.way.is_set() {
            // Its only write may hang.
            (self.timers.way).set(ctx, right_of_way::HOLD, Self::reconcile);
        } else if !requests.is_empty() && self.controller.has_filled_its_slots() {
            (self.shared.right_of_way).send_modify(|it| it.claim(changed, now));
        }
        requests
    }

    fn start_request(&mut self, request: Request, ctx: &mut Context<Self>) {
        let Some(view) = self.controller.object().cloned() else {
            return;
        };
        let (client, id) = (self.deps.client.clone(), self.id.clone());
        let mut counted = Counted::Nothing;
        let (lane, reply): (_, Reply<Response>) = match request {
            Request::Pin {
                set,
                blueprint,
                dropped,
                lagging,
            } => {
                let pinned = secrets::pin(client, set, blueprint, dropped, lagging);
                (
                    Lane::Pins,
                    self.request(async { pinned.await.map(|()| Response::Pinned) }),
                )
            }
            Request::Load(blueprint) => {
                let revision = RevisionId::of(&blueprint.hash());
                let loaded = parts::load(client, id, blueprint);
                let loaded = async move { loaded.await.map(|it| Response::Loaded(revision, it)) };
                (Lane::Content(revision), self.request(loaded))
            }
            Request::Read(revision, name) => {
                let read = revisions::fetch(client, id, name);
                let read = async move { read.await.map(|it| Response::Loaded(revision, it)) };
                (Lane::Content(revision), self.request(read))
            }
            Request::Record(version, annotations) => {
                let patch = json!({"resourceVersion": version, "annotations": annotations});
                let written = self.patch_metadata(&patch);
                (
                    Lane::Record,
                    Box::pin(async { written.await.map(|_| Response::Recorded) }),
                )
            }
            Request::ListRevisions => {
                let listed =
                    revisions::list(client, id, view.metadata.uid.clone().unwrap_or_default());
                (
                    Lane::Revisions,
                    self.request(async { listed.await.map(Response::Revisions) }),
                )
            }
            Request::WriteRevision(request) => {
                counted = Counted::Revision(match request.write {
                    RevisionWrite::Create { .. } => "create",
                    RevisionWrite::Update { .. } | RevisionWrite::Conceal { .. } => "update",
                    RevisionWrite::Delete { .. } => "delete",
                });
                let sent = revisions::send(client, id, view, *request);
                (
                    Lane::Revisions,
                    self.request(async { sent.await.map(Response::Revisions) }),
                )
            }
            Request::Work(write) => {
                let kind = match write.request {
                    WorkRequest::Create { .. } => "create",
                    WorkRequest::Patch(_) | WorkRequest::EndConsent => "patch",
                    WorkRequest::Delete => "delete",
                };
                counted = Counted::Work(kind, write.cause);
                (Lane::Work(write.key.clone()), self.write_work(*write, kind))
            }
        };
        ctx.spawn(reply.into_actor(self).map(move |result, actor, ctx| {
            actor.responded(lane, counted, result);
            actor.reconcile(ctx);
        }));
    }

    fn write_work(&self, write: WorkWrite, kind: &str) -> Reply<Response> {
        let WorkWrite {
            key,
            mut request,
            order,
            ..
        } = write;
        // With the new template of a first work, objects may leave its application.
        let first = match &request {
            WorkRequest::Patch(patch) => patch.template.as_ref().filter(|it| it.part == 0),
            _ => None,
        };
        let wanted = first.map(|it| self.find_wanted(&key, Arc::clone(&it.blueprint)));
        let order = match request {
            WorkRequest::Delete => self.with_keeping(&key, order),
            _ => order,
        };
        let (cluster, work) = (key.cluster.as_str(), key.name.as_str());
        debug!(replica_set = %self.id, cluster, work, kind, "writing work");
        let (client, owner) = (
            self.deps.client.clone(),
            owner_label(&self.id.namespace, &self.id.name),
        );
        self.request(async move {
            if let (WorkRequest::Patch(patch), Some(wanted)) = (&mut request, wanted)
                && let Some(template) = &mut patch.template
            {
                template.wanted = wanted.await?;
            }
            let outcome = work_requests::send(client, key.clone(), owner, request, order).await?;
            Ok::<_, WriteError>(Response::Work(key, outcome))
        })
    }

    fn responded(&mut self, lane: Lane, counted: Counted, result: Result<Response, WriteError>) {
        match counted {
            Counted::Nothing => {}
            Counted::Revision(kind) => metrics::revision_written(kind, result.is_ok()),
            Counted::Work(kind, _) => metrics::work_written(kind, result.is_ok()),
        }
        if let (Ok(Response::Work(key, outcome)), Counted::Work(_, cause)) = (&result, counted) {
            if self.listing != Listing::Idle {
                self.changed_during_list.insert(key.clone());
            }
            if matches!(outcome, WriteOutcome::DeleteAccepted { .. }) {
                self.report_deletion(key, cause);
            }
        }
        let response = match result {
            Ok(response) => {
                // A list of revisions precedes each retry of their writes.
                let is_list = lane == Lane::Revisions && matches!(counted, Counted::Nothing);
                if !is_list && self.retries.take(&lane).is_some() && lane != Lane::Record {
                    info!(replica_set = %self.id, ?lane, "request succeeded after earlier failures");
                }
                response
            }
            Err(error) => {
                let failed = self.failed(&lane, &error);
                Response::Failed(lane, failed)
            }
        };
        self.take(Input::Response(response));
    }

    fn report_deletion(&self, key: &WorkKey, cause: RemovalCause) {
        let (cluster, work) = (key.cluster.as_str(), key.name.as_str());
        info!(replica_set = %self.id, cluster, work, cause = cause.as_str(), "deleted work");
        metrics::work_deleted(cause);
        let note = format!("deleted the work in cluster {cluster}");
        self.record_event(EventDraft::normal(cause.as_str(), note));
    }

    /// Reports a failure, and schedules its retry.
    fn failed(&mut self, lane: &Lane, error: &WriteError) -> Failed {
        let text = error.text();
        let Lane::Work(key) = lane else {
            let delay = self.retries.insert(lane.clone());
            // The watch brings the change of the other writer, or the deletion of the set.
            let is_reported =
                !(error.is_conflict() || *lane == Lane::Record && error.is_not_found());
            let what = match lane {
                Lane::Pins => "read the Secrets",
                Lane::Content(_) => "read the parts",
                Lane::Record => "record the release",
                _ => "update revision history",
            };
            if is_reported {
                warn!(replica_set = %self.id, error = text, ?delay, "failed to {what}, retrying");
            }
            return Failed {
                text: is_reported.then_some(text),
                is_unrendered: false,
            };
        };
        let previous = self.controller.failed_writes().get(key);
        let is_repeated = previous == Some(&text);
        if previous.is_none() {
            self.retries.take(lane);
            let note = format!("cluster {}: {text}", key.cluster);
            self.record_event(EventDraft::warning(reasons::WRITE_REFUSED, note));
        }
        let delay = self.retries.insert(lane.clone());
        let (cluster, work) = (key.cluster.as_str(), key.name.as_str());
        // A whole fleet may fail for hours, and the status keeps showing the error.
        if is_repeated {
            debug!(replica_set = %self.id, cluster, work, ?delay, "retry failed");
        } else {
            warn!(
                replica_set = %self.id, cluster, work, ?delay, error = text,
                "failed to write a work, retrying"
            );
        }
        Failed {
            text: Some(text),
            is_unrendered: matches!(error, WriteError::Render(_)),
        }
    }
}
