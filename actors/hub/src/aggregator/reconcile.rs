//! Starts the writes of a set's works, finalizer and revisions, and handles their results.

use std::sync::Arc;
use std::time::Duration;

use actix::{ActorFutureExt, AsyncContext, Context, WrapFuture};
use jiff::Timestamp;
use kube::Api;
use kube::api::{Patch, PatchParams};
use muster_api::constants as names;
use muster_api::replicaset::CascadeDeletionPolicy;
use muster_core::events::{Happening, reasons};
use muster_core::replicaset::{
    DEFAULT_HISTORY_LIMIT, RevisionWrite, Wanted, WorkAction, WorkKey, history_limit, owner_label,
    plan_revisions, revision_name,
};
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use serde_json::json;
use tracing::{debug, info, warn};

use super::revisions::{self, Done, Stage, annotation};
use super::state::{FinalizerStep, ReplicaSetAggregator};
use super::work_requests::{self, WorkRequest, Written};
use crate::metrics;
use crate::views::SetView;
use crate::write_error::WriteError;

/// Writes of one set under way at a time. At 5 ms a write on a real API server this is 6,400
/// writes a second, more than one server takes; it leaves room for other sets.
const MAX_IN_FLIGHT: usize = 32;
/// How long after the end of a soak or a deadline it is looked at: timers may come a little early
/// by the clock that conditions are compared with.
const PAST_DEADLINE: Duration = Duration::from_millis(5);

impl ReplicaSetAggregator {
    /// Carries out whatever is wanted now. Called after every change.
    pub(super) fn pump(&mut self, ctx: &mut Context<Self>) {
        if !self.complete() {
            return;
        }
        if self.deleting() {
            self.pump_deletion(ctx);
            return;
        }
        if !self.has_finalizer() {
            // Before the first work, so that no work can outlive the set unnoticed.
            self.write_finalizer(true, ctx);
            return;
        }
        self.keep_revisions(ctx);
        self.set.tick(Timestamp::now());
        while self.in_flight.len() < MAX_IN_FLIGHT {
            let actions = self.set.take_actions(1);
            if actions.is_empty() {
                break;
            }
            // One cluster may need several: a change of one work, and the end of another.
            for action in actions {
                let key = action.key();
                if self.in_flight.contains(key) || self.failing.contains_key(key) {
                    continue; // its answer, or its retry, looks again
                }
                if matches!(action, WorkAction::Delete { .. }) && self.deleted.contains(key) {
                    continue; // it has been asked for, and will be seen
                }
                self.write(&action, ctx);
            }
        }
        self.wake_later(ctx);
        self.schedule_status(ctx);
    }

    /// Comes back when a soak or a deadline ends, if nothing happens before.
    fn wake_later(&mut self, ctx: &mut Context<Self>) {
        let at = self.set.wake_at();
        if at == self.wake.as_ref().map(|(at, _)| *at) {
            return;
        }
        if let Some((_, timer)) = self.wake.take() {
            ctx.cancel_future(timer);
        }
        self.wake = at.map(|at| {
            let left = Duration::try_from(at.duration_since(Timestamp::now())).unwrap_or_default();
            let timer = ctx.run_later(left + PAST_DEADLINE, |actor, ctx| {
                actor.wake = None;
                actor.status_writes.due = true;
                actor.pump(ctx);
            });
            (at, timer)
        });
    }

    fn pump_deletion(&mut self, ctx: &mut Context<Self>) {
        let foreground = self.view.as_ref().is_some_and(|view| {
            view.spec.cascade_deletion_policy == CascadeDeletionPolicy::Foreground
        });
        let open: Vec<WorkKey> = self
            .set
            .work_keys()
            .filter(|key| self.set.has_live_work(key))
            .cloned()
            .collect();
        let mut asked = true;
        for key in open {
            if self.deleted.contains(&key) {
                continue;
            }
            asked = false;
            if self.in_flight.len() < MAX_IN_FLIGHT
                && !self.in_flight.contains(&key)
                && !self.failing.contains_key(&key)
            {
                self.write(&WorkAction::Delete { key }, ctx);
            }
        }
        let gone = self.set.work_keys().next().is_none();
        let through = gone || (asked && !foreground && self.in_flight.is_empty());
        if self.has_finalizer() && through && self.revisions_are_gone(ctx) {
            self.write_finalizer(false, ctx);
        } else {
            self.schedule_status(ctx);
        }
    }

    fn write(&mut self, action: &WorkAction, ctx: &mut Context<Self>) {
        let Some(view) = &self.view else { return };
        let request = WorkRequest::new(action, &self.set, &view.spec.manifest_work_template);
        let key = action.key().clone();
        let kind = match action {
            WorkAction::Create { .. } => "create",
            WorkAction::Patch { .. } => "patch",
            WorkAction::Delete { .. } => "delete",
        };
        self.in_flight.insert(key.clone());
        debug!(
            replica_set = %self.id, cluster = key.cluster, work = key.name, kind,
            "writing work"
        );
        let owner = owner_label(&self.id.namespace, &self.id.name);
        let client = self.deps.client.clone();
        let task = self.deps.io.run(work_requests::carry_out(
            client,
            key.clone(),
            owner,
            request,
        ));
        let done = async move { task.await.unwrap_or_else(|error| Err(error.into())) };
        ctx.spawn(done.into_actor(self).map(move |result, actor, ctx| {
            actor.written(key, kind, result, ctx);
        }));
    }

    fn written(
        &mut self,
        key: WorkKey,
        kind: &'static str,
        result: Result<Written, WriteError>,
        ctx: &mut Context<Self>,
    ) {
        self.in_flight.remove(&key);
        let retry = key.clone();
        metrics::work_written(kind, result.is_ok());
        match result {
            Ok(Written::Work(facts)) => {
                self.recovered(&key);
                if let Some(mut facts) = facts {
                    self.share_labels(&mut facts);
                    self.work_changed(key, Some(*facts));
                }
            }
            Ok(Written::DeleteAccepted) => {
                self.recovered(&key);
                self.deleted.insert(key);
            }
            Ok(Written::Absent) => {
                self.recovered(&key);
                self.work_changed(key, None);
            }
            Err(error) => return self.failed(key, kind, &error, ctx),
        }
        // What changed while the write was under way was passed over by `pump`.
        self.set.retry(&retry);
        self.status_writes.due = true;
        self.pump(ctx);
    }

    fn recovered(&mut self, key: &WorkKey) {
        if self.failing.remove(key).is_some() {
            info!(
                replica_set = %self.id, cluster = key.cluster,
                "work write succeeded after earlier failures"
            );
        }
    }

    fn failed(&mut self, key: WorkKey, kind: &str, error: &WriteError, ctx: &mut Context<Self>) {
        let text = error.text();
        if !self.failing.contains_key(&key) {
            let note = format!("cluster {}: {text}", key.cluster);
            self.tell(Happening::warning(reasons::WRITE_REFUSED, note));
        }
        let entry = self.failing.entry(key.clone());
        let (backoff, last) =
            entry.or_insert_with(|| (Backoff::new(BackoffPolicy::REQUEST), String::new()));
        last.clone_from(&text);
        let delay = backoff.failed();
        warn!(
            replica_set = %self.id, cluster = key.cluster, work = key.name, kind, ?delay,
            error = text, "failed to write a work, retrying"
        );
        self.status_writes.due = true;
        ctx.run_later(delay, move |actor, ctx| {
            // Keeps the entry, and with it the back-off and the text, until a write succeeds.
            if let Some((backoff, text)) = actor.failing.remove(&key) {
                actor.set.retry(&key);
                actor.pump(ctx);
                let wanted = actor.in_flight.contains(&key);
                if wanted {
                    actor.failing.insert(key, (backoff, text));
                }
            }
        });
        self.pump(ctx);
    }

    fn write_finalizer(&mut self, wanted: bool, ctx: &mut Context<Self>) {
        let Some(view) = &self.view else { return };
        if self.finalizer == FinalizerStep::InFlight {
            return;
        }
        self.finalizer = FinalizerStep::InFlight;
        let ours = names::MANIFEST_WORK_REPLICA_SET_FINALIZER;
        let mut finalizers = view.metadata.finalizers.clone().unwrap_or_default();
        finalizers.retain(|finalizer| finalizer != ours);
        if wanted {
            finalizers.push(ours.to_owned());
        }
        // With the resource version: a list is replaced whole, so it must not be an old one.
        let patch = json!({"metadata": {
            "resourceVersion": view.metadata.resource_version, "finalizers": finalizers}});
        let sets: Api<SetView> = Api::namespaced(self.deps.client.clone(), &self.id.namespace);
        let name = self.id.name.clone();
        let task = self.deps.io.run(async move {
            sets.patch_metadata(&name, &PatchParams::default(), &Patch::Merge(patch))
                .await
        });
        ctx.spawn(task.into_actor(self).map(move |result, actor, ctx| {
            actor.finalizer = FinalizerStep::Idle;
            match result
                .map_err(WriteError::from)
                .and_then(|answer| answer.map_err(Into::into))
            {
                Ok(meta) => {
                    if let Some(view) = &actor.view {
                        let mut view = SetView::clone(view);
                        view.metadata.finalizers = meta.metadata.finalizers;
                        view.metadata.resource_version = meta.metadata.resource_version;
                        actor.view = Some(Arc::new(view));
                    }
                    if wanted {
                        actor.pump(ctx);
                    }
                }
                Err(error) if error.is_not_found() => {} // the set is gone
                Err(error) => {
                    // A conflict brings the newer set, and with it another pump, by the watch.
                    let delay = actor.status_writes.backoff.failed();
                    debug!(
                        replica_set = %actor.id, error = error.text(),
                        "failed to update the finalizer"
                    );
                    ctx.run_later(delay, Self::pump);
                }
            }
        }));
    }

    /// Makes the next of the writes that the revisions need, if any; its answer comes back here.
    fn keep_revisions(&mut self, ctx: &mut Context<Self>) {
        let state = &self.revisions;
        if !state.due || state.stage != Stage::Idle {
            return;
        }
        let Some(view) = self.view.clone() else {
            return;
        };
        // A template that does not read has no works either.
        let template = self.set.template_hash().filter(|hash| *hash != [0; 32]);
        let (Some(template), Some(uid)) = (template, view.metadata.uid.clone()) else {
            return;
        };
        self.revisions.due = false;
        let client = self.deps.client.clone();
        let id = self.id.clone();
        let Some(known) = &self.revisions.known else {
            return self.ask(None, revisions::list(client, id, uid), ctx);
        };
        let name = revision_name(&id.name, &uid, &template);
        let cause = annotation(&view, names::CHANGE_CAUSE_ANNOTATION);
        let limit = annotation(&view, names::REVISION_HISTORY_LIMIT_ANNOTATION);
        let wanted = Wanted {
            name: &name,
            template,
            cause,
            paused: self.set.is_paused(),
            limit: history_limit(limit).unwrap_or(DEFAULT_HISTORY_LIMIT),
        };
        let Some(write) = plan_revisions(known, &wanted).into_iter().next() else {
            self.revisions.backoff.succeeded();
            if self.revisions.trouble.take().is_some() {
                info!(replica_set = %self.id, "revision history recovered");
                self.status_writes.due = true;
            }
            return;
        };
        let kind = match &write {
            RevisionWrite::Create { .. } => "create",
            RevisionWrite::Update { .. } => "update",
            RevisionWrite::Delete { .. } => "delete",
        };
        let request = revisions::carry_out(client, id, uid, write, view);
        self.ask(Some(kind), request, ctx);
    }

    /// Lists the revisions again: somebody may have deleted one.
    pub(super) fn look_at_revisions(&mut self, ctx: &mut Context<Self>) {
        if self.complete() && !self.deleting() && self.has_finalizer() {
            // An answer that is still to come belongs to what is known now.
            if self.revisions.stage != Stage::InFlight {
                self.revisions.known = None;
            }
            self.revisions.due = true;
            self.keep_revisions(ctx);
        }
    }

    /// Whether the revisions are deleted, now that their set is; if not, sees to it, and `pump` is
    /// called when they are.
    ///
    /// Where there is a garbage collector, it would do so after the set. An API server alone has
    /// none.
    fn revisions_are_gone(&mut self, ctx: &mut Context<Self>) -> bool {
        let uid = self
            .view
            .as_ref()
            .and_then(|view| view.metadata.uid.clone());
        let (Some(uid), false) = (uid, self.revisions.stage == Stage::Gone) else {
            return true;
        };
        if self.revisions.stage == Stage::Idle {
            let deleted = revisions::delete_all(self.deps.client.clone(), self.id.clone(), uid);
            self.ask(Some("delete"), deleted, ctx);
        }
        false
    }

    /// `kind`: that of the write, if it is one.
    fn ask(
        &mut self,
        kind: Option<&'static str>,
        request: impl Future<Output = Result<Done, WriteError>> + Send + 'static,
        ctx: &mut Context<Self>,
    ) {
        self.revisions.stage = Stage::InFlight;
        let task = self.deps.io.run(request);
        ctx.spawn(task.into_actor(self).map(move |result, actor, ctx| {
            actor.revisions.stage = Stage::Idle;
            actor.revisions.due = true;
            let result = result.unwrap_or_else(|error| Err(error.into()));
            if let Some(kind) = kind {
                metrics::revision_written(kind, result.is_ok());
            }
            match result {
                Ok(done) => {
                    if let Done::Left(error) = &done {
                        warn!(
                            replica_set = %actor.id, error,
                            "failed to delete revisions, leaving them to garbage collection"
                        );
                    }
                    actor.revisions.take(done);
                }
                Err(error) => actor.revisions_failed(&error, ctx),
            }
            actor.pump(ctx);
        }));
    }

    fn revisions_failed(&mut self, error: &WriteError, ctx: &mut Context<Self>) {
        let delay = self.revisions.backoff.failed();
        // A conflict is nothing to tell: somebody was faster, and the next list shows it.
        if !error.is_conflict() {
            let error = error.text();
            warn!(
                replica_set = %self.id, error, ?delay,
                "failed to update revision history, retrying"
            );
            self.revisions.trouble = Some(error);
            self.status_writes.due = true;
        }
        self.revisions.known = None;
        self.revisions.stage = Stage::Waits;
        ctx.run_later(delay, |actor, ctx| {
            actor.revisions.stage = Stage::Idle;
            actor.pump(ctx);
        });
    }
}
