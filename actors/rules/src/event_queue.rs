//! `EventQueue`: the actor that owns the buffer of one sink.
//!
//! ```text
//!  Observed ──► SinkBuffer ──one batch at a time──► SinkTask: deliver, then save
//!                 ▲    │
//!                 └ CatchUp: read uncertain objects, relist areas that fell behind
//! ```
//!
//! No handler waits for the sink. A failing sink only fills its own buffer.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, Message,
    MessageResult, Recipient, ResponseActFuture, SpawnHandle, Supervised, WrapFuture,
};
use jiff::Timestamp;
use muster_api::ClusterName;
use muster_runtime::supervision::{
    Backoff, BackoffPolicy, Health, Io, Refused, Registry, Snapshot, Stop, StreamHealth, tell,
};
use muster_watchrules::rule_events::QueueCapacity;
use serde::Serialize;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use crate::area_router::{Observed, QueueMailbox, Superseded};
use crate::catch_up::{Action, CatchUp};
use crate::cluster_reader::ClusterReader;
use crate::metrics::SinkMetrics;
use crate::sink_buffer::{EventCounts, SinkBuffer};
use crate::sink_routes::{SetRoutes, SinkRoutes};
use crate::sink_task::SinkTask;
use crate::sinks::{Sink, SinkError};
use crate::state_file::{Delivered, StateFile, StateFileError};

/// A batch costs a commit or a write, so large batches pay off.
const BATCH_EVENTS: usize = 200;
/// A batch in flight is in memory twice: buffered, and encoded by the sink.
const BATCH_BYTES: usize = 1 << 20;
/// How long a stopping queue keeps delivering.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the queue gauges are refreshed: events age even while nothing happens.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);
/// Minimum time between two [`SinkStatusChanged`] messages.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);
/// How often a sink that keeps objects is compared with them, because others can change it.
const COMPARE_INTERVAL: Duration = Duration::from_secs(300);
const RELIST_BACKOFF: BackoffPolicy = BackoffPolicy {
    first: Duration::from_secs(5),
    max: Duration::from_secs(60),
    reset_after: Duration::from_secs(120),
};
const RETRY_BACKOFF: BackoffPolicy = BackoffPolicy {
    first: Duration::from_millis(500),
    max: Duration::from_secs(30),
    reset_after: Duration::from_secs(60),
};

/// The part of a sink's state that rule statuses show.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SinkStatus {
    pub(crate) error: Option<String>,
    pub(crate) counts: EventCounts,
}

/// Carries the status of a sink to the supervisor.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct SinkStatusChanged {
    pub(crate) sink: Arc<str>,
    pub(crate) status: SinkStatus,
}

/// The snapshot of an event queue.
#[derive(Debug, Clone, Serialize)]
pub struct EventQueueState {
    /// Name of the sink.
    pub sink: String,
    /// Number of buffered events.
    pub waiting: usize,
    /// Number of delivered events.
    pub delivered: u64,
    /// Number of objects that the sink is known to have.
    pub objects: usize,
    /// Number of areas waiting for a relist.
    pub behind: usize,
    /// The last delivery error and the start of the outage, while the sink is failing.
    pub failing: Option<(String, Timestamp)>,
}

/// The dependencies that all queues of a cluster share.
#[derive(Clone)]
pub(crate) struct QueueDeps {
    pub(crate) cluster: ClusterName,
    pub(crate) room: QueueCapacity,
    pub(crate) reader: Arc<dyn ClusterReader>,
    pub(crate) io: Io,
    pub(crate) health: Health,
    pub(crate) supervisor: Recipient<SinkStatusChanged>,
}

/// When the next batch may be delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delivery {
    /// After the batching window, which the next event opens.
    Idle,
    /// At this time, or as soon as the batch is full.
    Due(Instant),
    BackingOff,
}

/// When the state file is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Save {
    /// Never: there is no state file.
    Disabled,
    /// After each batch.
    Normal,
    /// Not now: a write failed, and records are buffered until the backoff ends.
    BackingOff,
    /// As soon as possible, even without new records.
    Retry,
}

/// Buffers the events of one sink and delivers them.
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct EventQueue {
    deps: QueueDeps,
    sink: Arc<str>,
    metrics: SinkMetrics,
    buffer: SinkBuffer,
    routes: SinkRoutes,
    /// Set by routers that gave up waiting for this queue.
    stalled: Arc<AtomicBool>,
    catch_up: CatchUp,
    relist_backoff: Backoff,
    /// Whether the timer of the next comparison runs.
    is_comparison_due: bool,
    /// The running check of the namespaces of restored objects.
    namespace_check: Option<SpawnHandle>,
    task: SinkTask,
    task_busy: bool,
    keeps_objects: bool,
    window: Duration,
    delivery: Delivery,
    delivery_backoff: Backoff,
    delivered: u64,
    failing: Option<(String, Timestamp)>,
    save: Save,
    save_backoff: Backoff,
    save_health: StreamHealth,
    /// The last status that the supervisor's mailbox accepted.
    reported: Option<SinkStatus>,
    report_throttled: bool,
    /// Set while stopping, and closed once there is nothing left to flush.
    stopping: Option<oneshot::Receiver<()>>,
}

impl EventQueue {
    pub(crate) fn new(
        deps: QueueDeps,
        name: Arc<str>,
        sink: Box<dyn Sink>,
        file: Option<StateFile>,
        restored: Delivered,
    ) -> Self {
        let metrics = SinkMetrics::new(&deps.cluster, &name);
        let storage = format!("agent/{}/sink/{name}/storage", deps.cluster);
        Self {
            sink: name,
            buffer: SinkBuffer::new(metrics.clone(), deps.room, restored),
            metrics,
            routes: SinkRoutes::default(),
            stalled: Arc::default(),
            catch_up: CatchUp::default(),
            relist_backoff: Backoff::new(RELIST_BACKOFF),
            is_comparison_due: false,
            namespace_check: None,
            keeps_objects: sink.keeps_objects(),
            window: sink.window(),
            delivery: Delivery::Idle,
            delivery_backoff: Backoff::new(RETRY_BACKOFF),
            delivered: 0,
            failing: None,
            save: file.as_ref().map_or(Save::Disabled, |_| Save::Normal),
            save_backoff: Backoff::new(RETRY_BACKOFF),
            save_health: deps.health.optional_stream(storage),
            task: SinkTask::spawn(&deps.io, sink, file),
            task_busy: false,
            reported: None,
            report_throttled: false,
            stopping: None,
            deps,
        }
    }

    /// Starts the queue. Returns its address, and the mailbox for routers.
    pub(crate) fn spawn(self, registry: &Registry) -> (Addr<Self>, QueueMailbox) {
        let stalled = Arc::clone(&self.stalled);
        let label = format!("{} {}", self.deps.cluster, self.sink);
        let queue = registry.start("EventQueue", label, self);
        (queue.clone(), QueueMailbox::new(queue.recipient(), stalled))
    }

    /// Accepts batches again, and relists to find what was dropped.
    fn recover(&mut self, ctx: &mut Context<Self>) {
        self.stalled.store(false, Ordering::SeqCst);
        self.catch_up.abort(&mut self.buffer);
        self.routes.recover(&self.sink, &mut self.buffer);
        self.advance(ctx);
    }

    /// Starts all work that is possible now. Runs after every input.
    fn advance(&mut self, ctx: &mut Context<Self>) {
        if self.stopping.is_none() {
            self.catch_up(ctx);
        }
        self.deliver(ctx);
        self.save(ctx);
        self.compare(ctx);
        if self.keeps_objects {
            self.search_unwatched(ctx);
        }
        self.report(ctx);
        self.metrics.queue(self.buffer.pending());
        if let Some(flush) = self.stopping.as_mut().filter(|_| !self.task_busy) {
            flush.close();
        }
    }

    fn catch_up(&mut self, ctx: &mut Context<Self>) {
        while let Some(action) = self.catch_up.poll(&mut self.buffer, self.routes.active()) {
            match action {
                Action::Fetch { id, route, query } => {
                    let reader = Arc::clone(&self.deps.reader);
                    let read = async move { reader.read(&route, query).await };
                    let read = self.deps.io.run(read).into_actor(self);
                    ctx.spawn(read.map(move |page, actor, ctx| {
                        let page = page.unwrap_or_else(|error| Err(error.into()));
                        actor.catch_up.fetched(id, page);
                        actor.advance(ctx);
                    }));
                }
                Action::RelistLater(area) => {
                    ctx.run_later(self.relist_backoff.failed(), move |actor, ctx| {
                        actor.buffer.request_relist(&area);
                        actor.advance(ctx);
                    });
                }
            }
        }
    }

    fn deliver(&mut self, ctx: &mut Context<Self>) {
        let pending = self.buffer.pending();
        if self.task_busy || pending.is_empty() {
            return;
        }
        let is_full = pending.len() >= BATCH_EVENTS || !pending.has_headroom();
        let may_wait = !is_full && self.stopping.is_none() && !self.window.is_zero();
        match self.delivery {
            Delivery::BackingOff => return,
            Delivery::Due(at) if may_wait && Instant::now() < at => return,
            Delivery::Idle if may_wait => {
                self.delivery = Delivery::Due(Instant::now() + self.window);
                ctx.run_later(self.window, Self::advance);
                return;
            }
            Delivery::Idle | Delivery::Due(_) => {}
        }
        let batch = self.buffer.next_batch(BATCH_EVENTS, BATCH_BYTES);
        let (events, oldest) = (batch.len(), batch.first().map(|event| event.seen));
        self.task_busy = true;
        let delivery = self.task.deliver(batch).into_actor(self);
        ctx.spawn(delivery.map(move |result, actor, ctx| {
            actor.task_busy = false;
            actor.metrics.delivery(oldest, result.is_ok());
            match result {
                Ok(()) => {
                    actor.buffer.acknowledge_batch();
                    actor.delivered += events as u64;
                    actor.delivery_backoff.succeeded();
                    actor.clear_failure();
                }
                Err(error) => actor.delivery_failed(error, ctx),
            }
            // Save before the next delivery, so that a crash repeats at most one batch.
            actor.save(ctx);
            actor.advance(ctx);
        }));
    }

    /// Reads the sink after a list, because others can change it, and the state file can be lost.
    fn compare(&mut self, ctx: &mut Context<Self>) {
        if self.task_busy || self.stopping.is_some() || self.delivery == Delivery::BackingOff {
            return;
        }
        let areas = self.buffer.take_uncompared();
        if areas.is_empty() {
            return;
        }
        self.task_busy = true;
        let contents = self.task.contents(areas.clone()).into_actor(self);
        ctx.spawn(contents.map(move |contents, actor, ctx| {
            actor.task_busy = false;
            match contents {
                Ok(None) => {}
                Ok(Some(stored)) => {
                    (actor.routes).delete_unselected(&actor.sink, &stored, &mut actor.buffer);
                    for route in areas.iter().filter_map(|it| actor.routes.active().get(it)) {
                        actor.buffer.compare(route, &stored);
                    }
                    actor.schedule_comparison(ctx);
                }
                Err(error) if error.lost => actor.delivery_failed(error, ctx),
                Err(error) => {
                    warn!(sink = %actor.sink, %error, "failed to read sink, retrying");
                    ctx.run_later(actor.relist_backoff.failed(), |actor, ctx| {
                        actor.buffer.compare_again(areas);
                        actor.advance(ctx);
                    });
                }
            }
            actor.advance(ctx);
        }));
    }

    /// Reads the sink for objects whose type or rule has gone.
    fn search_unwatched(&mut self, ctx: &mut Context<Self>) {
        if self.task_busy || self.stopping.is_some() || self.delivery == Delivery::BackingOff {
            return;
        }
        if !self.routes.take_search() {
            return;
        }
        self.task_busy = true;
        let areas = self.routes.active().keys().cloned().collect();
        let contents = self.task.unwatched_contents(areas).into_actor(self);
        ctx.spawn(contents.map(|contents, actor, ctx| {
            actor.task_busy = false;
            match contents {
                Ok(None) => {}
                Ok(Some(stored)) => {
                    (actor.routes).delete_gone(&actor.sink, &stored, &mut actor.buffer);
                    (actor.routes).delete_unselected(&actor.sink, &stored, &mut actor.buffer);
                    actor.schedule_comparison(ctx);
                }
                Err(error) if error.lost => actor.delivery_failed(error, ctx),
                Err(error) => {
                    warn!(sink = %actor.sink, %error, "failed to read sink, retrying");
                    ctx.run_later(actor.relist_backoff.failed(), |actor, ctx| {
                        actor.routes.search_again();
                        actor.advance(ctx);
                    });
                }
            }
            actor.advance(ctx);
        }));
    }

    /// Asks whether the namespaces of rules that went while the agent was down are gone too. After a
    /// failure, the routes of the next heartbeat repeat that.
    fn check_namespaces(&mut self, ctx: &mut Context<Self>) {
        let namespaces = self.routes.doubtful_namespaces(&self.buffer);
        if namespaces.is_empty() || self.namespace_check.is_some() || self.stopping.is_some() {
            return;
        }
        let reader = Arc::clone(&self.deps.reader);
        let check = async move {
            let mut found = Vec::new();
            for namespace in namespaces {
                let Ok(is_gone) = reader.has_lost(&namespace).await else {
                    break;
                };
                found.push((namespace, is_gone));
            }
            found
        };
        let check = self.deps.io.run(check).into_actor(self);
        self.namespace_check = Some(ctx.spawn(check.map(|found, actor, ctx| {
            actor.namespace_check = None;
            (actor.routes).settle_namespaces(found.unwrap_or_default(), &mut actor.buffer);
            actor.advance(ctx);
        })));
    }

    fn schedule_comparison(&mut self, ctx: &mut Context<Self>) {
        if !std::mem::replace(&mut self.is_comparison_due, true) {
            ctx.run_later(COMPARE_INTERVAL, |actor, ctx| {
                actor.is_comparison_due = false;
                actor.buffer.compare_all();
                actor.routes.search_again();
                actor.advance(ctx);
            });
        }
    }

    fn clear_failure(&mut self) {
        self.delivery = Delivery::Idle;
        if self.failing.take().is_some() {
            info!(sink = %self.sink, "sink recovered");
        }
    }

    fn delivery_failed(&mut self, error: SinkError, ctx: &mut Context<Self>) {
        let SinkError { text: error, lost } = error;
        self.buffer.requeue_batch();
        if lost {
            warn!(sink = %self.sink, "sink lost its state, resending all objects");
            self.catch_up.abort(&mut self.buffer);
            self.buffer.reset();
        }
        let (previous, since) = self.failing.take().unzip();
        if previous.as_ref() != Some(&error) {
            warn!(sink = %self.sink, error, "failed to deliver events to sink, retrying");
        }
        self.failing = Some((error, since.unwrap_or_else(Timestamp::now)));
        self.delivery = Delivery::BackingOff;
        ctx.run_later(self.delivery_backoff.failed(), |actor, ctx| {
            actor.delivery = Delivery::Due(Instant::now());
            if actor.buffer.pending().is_empty() {
                actor.clear_failure(); // a reset left nothing to retry
            }
            actor.advance(ctx);
        });
    }

    fn save(&mut self, ctx: &mut Context<Self>) {
        if self.task_busy {
            return;
        }
        let records = self.buffer.take_records();
        if self.save == Save::Disabled || (records.is_empty() && self.save != Save::Retry) {
            return;
        }
        self.task_busy = true;
        let write = self.save != Save::BackingOff;
        let save = self.task.save(records, write).into_actor(self);
        ctx.spawn(save.map(move |result, actor, ctx| {
            actor.task_busy = false;
            if write {
                actor.saved(result, ctx);
            }
            actor.advance(ctx);
        }));
    }

    /// Handles the result of a write to the state file. Delivery continues either way.
    fn saved(&mut self, result: Result<(), StateFileError>, ctx: &mut Context<Self>) {
        let (sink, was_failing) = (&self.sink, self.save != Save::Normal);
        let Err(error) = result else {
            if was_failing {
                info!(%sink, "state file of sink recovered");
            }
            self.save = Save::Normal;
            self.save_health.alive();
            return;
        };
        if !was_failing {
            warn!(%sink, %error, "failed to record delivered events, a restart may resend them");
        }
        self.save = Save::BackingOff;
        self.save_health.failing(format!("failed to write {error}"));
        ctx.run_later(self.save_backoff.failed(), |actor, ctx| {
            actor.end_save_backoff();
            actor.advance(ctx);
        });
    }

    fn end_save_backoff(&mut self) {
        if self.save == Save::BackingOff {
            self.save = Save::Retry;
        }
    }

    /// Sends the sink's status to the supervisor, at a limited rate. A refused status is retried.
    fn report(&mut self, ctx: &mut Context<Self>) {
        if self.report_throttled {
            return;
        }
        self.send_status();
        self.report_throttled = true;
        ctx.run_later(REPORT_INTERVAL, |actor, ctx| {
            actor.report_throttled = false;
            if actor.reported != Some(actor.status()) {
                actor.report(ctx);
            }
        });
    }

    fn send_status(&mut self) {
        let status = self.status();
        let message = SinkStatusChanged {
            sink: Arc::clone(&self.sink),
            status: status.clone(),
        };
        if !matches!(tell(&self.deps.supervisor, message), Err(Refused::Full(_))) {
            self.reported = Some(status);
        }
    }

    fn status(&self) -> SinkStatus {
        SinkStatus {
            error: self.failing.as_ref().map(|(error, _)| error.clone()),
            counts: self.buffer.counts().clone(),
        }
    }
}

impl Actor for EventQueue {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.run_interval(MEASURE_INTERVAL, |actor, ctx| {
            actor.metrics.queue(actor.buffer.pending());
            if actor.stalled.load(Ordering::SeqCst) {
                warn!(sink = %actor.sink, "queue did not accept events in time, relisting");
                actor.recover(ctx);
            }
        });
        // A panic may have lost a message, a read or the result of a delivery.
        self.buffer.requeue_batch();
        self.recover(ctx);
    }
}

impl Supervised for EventQueue {
    fn restarting(&mut self, _: &mut Self::Context) {
        if self.save != Save::Disabled {
            self.save = Save::Retry;
        }
        self.task_busy = false;
        self.delivery = Delivery::Idle;
        self.report_throttled = false;
        self.is_comparison_due = false;
        self.namespace_check = None;
        self.routes.search_again();
        self.stopping = None;
    }
}

impl Handler<Observed> for EventQueue {
    type Result = Result<(), Superseded>;

    fn handle(&mut self, batch: Observed, ctx: &mut Self::Context) -> Self::Result {
        self.routes.check(&batch.route.area, batch.generation)?;
        if self.stopping.is_none() {
            for observation in batch.observations {
                self.buffer.apply(&batch.route, batch.informer, observation);
            }
            self.advance(ctx);
        }
        Ok(())
    }
}

impl Handler<SetRoutes> for EventQueue {
    type Result = ();

    fn handle(&mut self, routes: SetRoutes, ctx: &mut Self::Context) {
        self.routes.set(routes, &self.sink, &mut self.buffer);
        self.check_namespaces(ctx);
        self.advance(ctx);
    }
}

impl Handler<Snapshot> for EventQueue {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        Snapshot::of(&EventQueueState {
            sink: self.sink.to_string(),
            waiting: self.buffer.pending().len(),
            delivered: self.delivered,
            objects: self.buffer.objects(),
            behind: self.buffer.areas_behind(),
            failing: self.failing.clone(),
        })
    }
}

/// Flushes the buffer until it is empty, the sink fails or the timeout expires.
impl Handler<Stop> for EventQueue {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) -> Self::Result {
        let (mut flush, stopping) = oneshot::channel();
        self.stopping = Some(stopping);
        self.end_save_backoff();
        self.advance(ctx);
        let flushed = async move { timeout(FLUSH_TIMEOUT, flush.closed()).await };
        let closed = flushed.into_actor(self).then(|_, actor, _| {
            if let events @ 1.. = actor.buffer.pending().len() {
                warn!(sink = %actor.sink, events, "stopped with undelivered events");
            }
            actor.task.close().into_actor(actor)
        });
        Box::pin(closed.map(|(), _, ctx| ctx.stop()))
    }
}
