//! Deletes finished works when their `deleteOption.ttlSecondsAfterFinished` expires. The rule is in
//! [`muster_work::finished_works`].
//!
//! ```text
//! standalone works ──watch──► expiry queue ──► delete ──► the agent cleans up
//! ```
//!
//! Only works with an expiry time are queued, and the watch excludes the works of replica sets.
//! Each deletion has the work's UID and resource version as preconditions. If the work changed or
//! was recreated, the server rejects the request and the watch delivers the new state. A restart
//! loses only how far the clocks of the agents were off.

mod expiry_queue;

use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, MessageResult,
    StreamHandler, Supervised, WrapFuture,
};
use jiff::{SignedDuration, Timestamp};
use kube::api::{DeleteParams, Preconditions};
use kube::runtime::watcher;
use kube::{Api, Client};
use muster_api::{conditions, constants as names};
use muster_contract::query::carrier::OTHER_WORKS;
use muster_fleet::departures::is_unanswered;
use muster_kubeclient::with_outlines;
use muster_runtime::supervision::{IoError, Snapshot, Stop, Timer};
use muster_runtime::watching::{WatchEvent, watch_steps};
use muster_work::finished_works::{expires_at, time_until};
use muster_workqueue::Retry;
use serde::Serialize;
use tracing::{debug, info, warn};

use self::expiry_queue::{Expiry, ExpiryQueue};
use crate::HubDeps;
use crate::metrics;
use crate::pending_deletions::{DeletionTracker, ListPendingDeletions};
use crate::views::{ObjectName, WorkView};
use crate::work_events::WorkEvents;
use crate::write_error::WriteError;

/// The mailbox carries only queries. Watch events arrive through a stream.
const MAILBOX_CAPACITY: usize = 16;
/// Maximum concurrent deletions, so that the hub does not send thousands at once after downtime.
const MAX_IN_FLIGHT: usize = 16;
/// Maximum timer delay. The wall clock can jump, or advance while the machine is suspended.
const MAX_TIMER_DELAY: Duration = Duration::from_secs(60);

/// A work that belongs to no replica set, reduced to what this actor needs.
#[derive(Debug)]
struct StandaloneWork {
    name: ObjectName,
    expiry: Option<Expiry>,
    /// Whether the work is terminating and no agent has responded.
    deletion_pending: bool,
}

type Event = WatchEvent<StandaloneWork>;

/// The actor's snapshot.
#[derive(Debug, Serialize)]
struct FinishedWorksSnapshot {
    waiting: usize,
    in_flight: usize,
    next: Option<Timestamp>,
    synced: bool,
}

/// Deletes finished works when their TTL expires.
#[derive(Debug)]
pub struct FinishedWorks {
    deps: HubDeps,
    queue: ExpiryQueue,
    deletions: DeletionTracker,
    in_flight: usize,
    /// The time that `timer` was last set for.
    next_attempt: Option<Timestamp>,
    timer: Timer,
    synced: bool,
}

impl FinishedWorks {
    /// Starts the actor on the current arbiter.
    pub fn start(deps: HubDeps) -> Addr<Self> {
        let registry = deps.registry.clone();
        registry.start("FinishedWorks", "hub", Self::new(deps))
    }

    fn new(deps: HubDeps) -> Self {
        Self {
            deps,
            queue: ExpiryQueue::default(),
            deletions: DeletionTracker::default(),
            in_flight: 0,
            next_attempt: None,
            timer: Timer::default(),
            synced: false,
        }
    }

    /// Deletes expired works and sets the timer for the next one.
    fn reconcile(&mut self, ctx: &mut Context<Self>) {
        let now = Timestamp::now();
        while self.in_flight < MAX_IN_FLIGHT
            && let Some((name, expiry)) = self.queue.take(now)
        {
            self.in_flight += 1;
            let deletion = delete(self.deps.client.clone(), Arc::clone(&name), expiry.clone());
            let deletion = self.deps.io.run(deletion).into_actor(self);
            ctx.spawn(deletion.map(move |response, actor, ctx| {
                actor.in_flight -= 1;
                actor.deletion_finished(&name, &expiry, flatten(response));
                actor.reconcile(ctx);
            }));
        }
        // At the limit, no timer is needed: the next response triggers a reconcile.
        let next = self.queue.next().filter(|_| self.in_flight < MAX_IN_FLIGHT);
        if self.timer.is_set() && self.next_attempt == next {
            return;
        }
        self.next_attempt = next;
        match next.map(|next| time_until(next, now).min(MAX_TIMER_DELAY)) {
            Some(wait) => self.timer.set(ctx, wait, Self::reconcile),
            None => self.timer.cancel(ctx),
        }
    }

    fn deletion_finished(
        &mut self,
        name: &Arc<ObjectName>,
        expiry: &Expiry,
        response: Result<(), WriteError>,
    ) {
        match response {
            Ok(()) => {
                metrics::finished_work_deleted("ok");
                info!(work = %name, "deleted a finished work after its TTL");
                self.queue.done(name, expiry);
            }
            Err(error) if error.is_not_found() => self.queue.done(name, expiry),
            Err(error) => {
                let changed = error.is_conflict();
                metrics::finished_work_deleted(if changed { "conflict" } else { "error" });
                self.queue.failed(name, expiry, |backoff| {
                    let retry_after = match error.retry() {
                        Retry::After(delay) => delay,
                        Retry::Never | Retry::Now | Retry::Backoff => Duration::ZERO,
                    };
                    let pause = backoff.failed().max(retry_after);
                    let text = error.text();
                    if changed {
                        debug!(
                            work = %name, text, ?pause,
                            "finished work changed before deletion, requeuing"
                        );
                    } else {
                        warn!(
                            work = %name, error = text, ?pause,
                            "failed to delete a finished work, retrying"
                        );
                    }
                    from_now(pause)
                });
            }
        }
    }
}

/// Returns the time `pause` from now. Saturates, because the API server may request any delay.
fn from_now(pause: Duration) -> Timestamp {
    let pause = SignedDuration::try_from(pause).unwrap_or(SignedDuration::MAX);
    let at = Timestamp::now().checked_add(pause);
    at.unwrap_or(Timestamp::MAX)
}

fn flatten(response: Result<Result<(), WriteError>, IoError>) -> Result<(), WriteError> {
    response?
}

/// Deletes the work if it is unchanged. Runs on a worker. The agent handles the work's objects
/// according to its `propagationPolicy`.
async fn delete(client: Client, name: Arc<ObjectName>, expiry: Expiry) -> Result<(), WriteError> {
    let works: Api<WorkView> = Api::namespaced(with_outlines(&client), &name.namespace);
    let params = DeleteParams::default().preconditions(Preconditions {
        uid: Some(expiry.uid),
        resource_version: Some(expiry.resource_version),
    });
    works.delete(&name.name, &params).await?;
    Ok(())
}

/// Computes the expiry of a work. Runs on a worker.
fn reduce_work(work: WorkView) -> StandaloneWork {
    let deletion_pending = is_unanswered(&work.metadata, work.conditions());
    let name = ObjectName::from_meta(&work.metadata);
    let due = expires_at(&work.metadata, work.ttl_seconds(), work.conditions());
    let complete = conditions::find(work.conditions(), names::WORK_COMPLETE);
    let finished = complete.map(|it| it.last_transition_time.0);
    let expiry = due.zip(finished).map(|(due, finished)| Expiry {
        uid: work.metadata.uid.unwrap_or_default(),
        resource_version: work.metadata.resource_version.unwrap_or_default(),
        due,
        finished,
        lag: SignedDuration::ZERO,
    });
    StandaloneWork {
        name,
        expiry,
        deletion_pending,
    }
}

impl Actor for FinishedWorks {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
        self.watch_works(ctx);
    }
}

impl FinishedWorks {
    fn watch_works(&mut self, ctx: &mut Context<Self>) {
        let HubDeps {
            client, io, health, ..
        } = &self.deps;
        let works: Api<WorkView> = Api::all(with_outlines(client));
        let label = names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
        let standalone = watcher::Config::default().labels(&format!("!{label},{OTHER_WORKS}"));
        let stream = health.stream("finished/manifestworks");
        let mut events = WorkEvents::new(self.deps.events.clone());
        ctx.add_stream(watch_steps(
            io,
            works,
            standalone,
            stream,
            move |seen: WatchEvent<WorkView>| {
                events.observe(&seen, WorkView::conditions);
                seen.map(reduce_work)
            },
        ));
    }
}

impl Supervised for FinishedWorks {
    fn restarting(&mut self, _: &mut Self::Context) {
        *self = Self::new(self.deps.clone());
    }
}

impl StreamHandler<Event> for FinishedWorks {
    fn handle(&mut self, event: Event, ctx: &mut Self::Context) {
        let (is_change, now) = (matches!(event, WatchEvent::Changed(_)), Timestamp::now());
        match event {
            WatchEvent::Listing => {
                self.queue.begin_list();
                self.deletions.clear();
            }
            WatchEvent::Item(work) | WatchEvent::Changed(work) => {
                let ObjectName { namespace, name } = &work.name;
                self.deletions
                    .update(namespace, name, work.deletion_pending);
                match work.expiry {
                    Some(expiry) => {
                        let expiry = self.queue.by_own_clock(&work.name, expiry, is_change, now);
                        self.queue.set(work.name, expiry);
                    }
                    None => self.queue.remove(&work.name),
                }
            }
            // Also sent when the work gains the owner label of a replica set.
            WatchEvent::Gone(StandaloneWork { name, .. }) => {
                self.deletions.update(&name.namespace, &name.name, false);
                self.queue.remove(&name);
            }
            WatchEvent::Listed => {
                self.synced = true;
                self.queue.finish_list();
            }
        }
        self.reconcile(ctx);
    }

    /// Keeps the actor running, unlike the default. The stream ends only with the runtime.
    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<ListPendingDeletions> for FinishedWorks {
    type Result = MessageResult<ListPendingDeletions>;

    fn handle(&mut self, _: ListPendingDeletions, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.deletions.pending())
    }
}

impl Handler<Snapshot> for FinishedWorks {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        Snapshot::of(&FinishedWorksSnapshot {
            waiting: self.queue.len(),
            in_flight: self.in_flight,
            next: self.queue.next(),
            synced: self.synced,
        })
    }
}

impl Handler<Stop> for FinishedWorks {
    type Result = ();

    /// Stops immediately. An interrupted deletion is repeated after the next start.
    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}
