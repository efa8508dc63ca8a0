//! Deletes works some time after they have finished, where they ask for it
//! (`deleteOption.ttlSecondsAfterFinished`; [`muster_core::finished_works`] has the rule).
//!
//! ```text
//! works of no replica set ──watch──► due? ──► queue by time ──► delete ──► the agent cleans up
//! ```
//!
//! Only works that wait for their end are kept, a few words each; the works of replica sets do
//! not even reach this process through this watch. A deletion is bound to the version of the work
//! that was looked at: if the work has changed since, or is another one of the same name, the
//! server refuses and the watch has the news. Nothing is lost with a restart, since all of it
//! follows from the works themselves.

mod expiry_queue;

use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, MessageResult,
    SpawnHandle, StreamHandler, Supervised, WrapFuture,
};
use jiff::{SignedDuration, Timestamp};
use kube::api::{DeleteParams, Preconditions};
use kube::runtime::watcher;
use kube::{Api, Client};
use muster_api::constants as names;
use muster_core::departures::is_unanswered;
use muster_core::finished_works::{due, left};
use muster_runtime::supervision::{IoError, Snapshot, Stop};
use muster_runtime::watching::{Seen, watch_steps};
use muster_workqueue::Retry;
use serde::Serialize;
use tracing::{debug, info, warn};

use self::expiry_queue::{End, Queue};
use crate::HubDeps;
use crate::metrics;
use crate::pending_deletions::{DeletionTracker, ListPendingDeletions};
use crate::views::{FinishView, ObjectName};
use crate::work_events::WorkEvents;
use crate::write_error::WriteError;

/// Questions only: what this actor lives on comes from its stream.
const MAILBOX: usize = 16;
/// Deletions under way, so that a hub that was away does not send thousands at once.
const AT_A_TIME: usize = 16;
/// The wall clock may be set, or run on while the machine sleeps, so it is looked at this often.
const LONGEST_WAIT: Duration = Duration::from_secs(60);

/// A work that belongs to no replica set, reduced to what this actor needs.
#[derive(Debug)]
struct StandaloneWork {
    name: ObjectName,
    end: Option<End>,
    /// Whether the work is terminating and no agent has responded.
    deletion_pending: bool,
}

type Event = Seen<StandaloneWork>;

/// What the actor publishes.
#[derive(Debug, Serialize)]
struct State {
    waiting: usize,
    in_flight: usize,
    next: Option<Timestamp>,
    synced: bool,
}

/// Deletes finished works. See the module.
#[derive(Debug)]
pub struct FinishedWorks {
    deps: HubDeps,
    queue: Queue,
    deletions: DeletionTracker,
    in_flight: usize,
    /// Wakes this actor for the next try.
    timer: Option<(Timestamp, SpawnHandle)>,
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
            queue: Queue::default(),
            deletions: DeletionTracker::default(),
            in_flight: 0,
            timer: None,
            synced: false,
        }
    }

    /// Deletes what is due, and sets the timer for what is not.
    fn pump(&mut self, ctx: &mut Context<Self>) {
        let now = Timestamp::now();
        while self.in_flight < AT_A_TIME
            && let Some((name, end)) = self.queue.take(now)
        {
            self.in_flight += 1;
            let deletion = delete(self.deps.client.clone(), Arc::clone(&name), end.clone());
            let deletion = self.deps.io.run(deletion).into_actor(self);
            ctx.spawn(deletion.map(move |answer, actor, ctx| {
                actor.in_flight -= 1;
                actor.answered(&name, &end, flatten(answer));
                actor.pump(ctx);
            }));
        }
        // At the limit, the next answer comes back here.
        let next = self.queue.next().filter(|_| self.in_flight < AT_A_TIME);
        if self.timer.as_ref().map(|(at, _)| *at) == next {
            return;
        }
        if let Some((_, timer)) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        if let Some(next) = next {
            let wait = left(next, now).min(LONGEST_WAIT);
            let timer = ctx.run_later(wait, |actor, ctx| {
                actor.timer = None;
                actor.pump(ctx);
            });
            self.timer = Some((next, timer));
        }
    }

    fn answered(&mut self, name: &Arc<ObjectName>, end: &End, answer: Result<(), WriteError>) {
        match answer {
            Ok(()) => {
                metrics::finished_deleted("ok");
                info!(work = %name, "deleted a finished work after its TTL");
                self.queue.done(name, end);
            }
            Err(error) if error.is_not_found() => self.queue.done(name, end),
            Err(error) => {
                let changed = error.is_conflict();
                metrics::finished_deleted(if changed { "conflict" } else { "error" });
                self.queue.failed(name, end, |backoff| {
                    let asked = match error.retry() {
                        Retry::After(delay) => delay,
                        Retry::Never | Retry::Now | Retry::Backoff => Duration::ZERO,
                    };
                    let pause = backoff.failed().max(asked);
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
                    after(pause)
                });
            }
        }
    }
}

/// The time after a pause; an API server may ask for a long one.
fn after(pause: Duration) -> Timestamp {
    let pause = SignedDuration::try_from(pause).unwrap_or(SignedDuration::MAX);
    let at = Timestamp::now().checked_add(pause);
    at.unwrap_or(Timestamp::MAX)
}

fn flatten(answer: Result<Result<(), WriteError>, IoError>) -> Result<(), WriteError> {
    answer?
}

/// Deletes the work as it was looked at; runs on a worker thread. What becomes of its objects is
/// the agent's part, by the work's own `propagationPolicy`.
async fn delete(client: Client, name: Arc<ObjectName>, end: End) -> Result<(), WriteError> {
    let works: Api<FinishView> = Api::namespaced(client, &name.namespace);
    let params = DeleteParams::default().preconditions(Preconditions {
        uid: Some(end.uid),
        resource_version: Some(end.resource_version),
    });
    works.delete(&name.name, &params).await?;
    Ok(())
}

/// Reduces a work to its end; runs on a worker thread.
fn end_of(work: FinishView) -> StandaloneWork {
    let deletion_pending = is_unanswered(&work.metadata, work.conditions());
    let name = ObjectName::of(&work.metadata);
    let due = due(&work.metadata, work.ttl_seconds(), work.conditions());
    let end = due.map(|due| End {
        uid: work.metadata.uid.unwrap_or_default(),
        resource_version: work.metadata.resource_version.unwrap_or_default(),
        due,
    });
    StandaloneWork {
        name,
        end,
        deletion_pending,
    }
}

impl Actor for FinishedWorks {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX);
        self.watch_works(ctx);
    }
}

impl FinishedWorks {
    fn watch_works(&mut self, ctx: &mut Context<Self>) {
        let HubDeps {
            client, io, health, ..
        } = &self.deps;
        let works: Api<FinishView> = Api::all(client.clone());
        let label = names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
        let of_no_set = watcher::Config::default().labels(&format!("!{label}"));
        let stream = health.stream("finished/manifestworks");
        let mut events = WorkEvents::new(self.deps.events.clone());
        ctx.add_stream(watch_steps(
            io,
            works,
            of_no_set,
            stream,
            move |seen: Seen<FinishView>| {
                events.follow(&seen, FinishView::conditions);
                seen.map(end_of)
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
        match event {
            Seen::Listing => {
                self.queue.listing();
                self.deletions.clear();
            }
            Seen::Item(work) | Seen::Changed(work) => {
                let ObjectName { namespace, name } = &work.name;
                self.deletions
                    .update(namespace, name, work.deletion_pending);
                match work.end {
                    Some(end) => self.queue.set(work.name, end),
                    None => self.queue.remove(&work.name),
                }
            }
            // Gone, too, when it gets the label of a replica set.
            Seen::Gone(StandaloneWork { name, .. }) => {
                self.deletions.update(&name.namespace, &name.name, false);
                self.queue.remove(&name);
            }
            Seen::Listed => {
                self.synced = true;
                self.queue.listed();
            }
        }
        self.pump(ctx);
    }

    /// The stream ends only with the runtime; the default would stop this actor.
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
        Snapshot::of(&State {
            waiting: self.queue.len(),
            in_flight: self.in_flight,
            next: self.queue.next(),
            synced: self.synced,
        })
    }
}

impl Handler<Stop> for FinishedWorks {
    type Result = ();

    /// Nothing to flush: a deletion that is cut off is taken again by the next life.
    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}
