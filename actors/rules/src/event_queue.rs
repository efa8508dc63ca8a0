//! `EventQueue`: gives one sink what waits for it.
//!
//! ```text
//!  Outlet ──batch──► sink ──► taken off          one batch at a time, with back-off
//!    │
//!    ├─ doubts ────► read, one by one            what a list and another watch disagree about
//!    └─ behind ────► list the area, in pages     what found no room, once there is some
//! ```
//!
//! A sink that fails holds up nobody but itself: its queue fills, what finds no room is looked for
//! later, and its state tells why.

use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, AsyncContext, Context, Handler, MessageResult,
    ResponseActFuture, SpawnHandle, Supervised, WrapFuture, fut::wrap_future,
};
use futures::future::BoxFuture;
use jiff::Timestamp;
use muster_core::rule_events::{Event, Record};
use serde::Serialize;
use tokio::sync::{Mutex, Notify};
use tokio::time::Instant;
use tracing::{info, warn};

use super::memory::Memory;
use super::metrics;
use super::outlet::{Doubt, Outlet};
use crate::sinks::{Sink, SinkError};
use muster_informers::Area;
use muster_runtime::supervision::{
    Backoff, BackoffPolicy, Health, Io, Snapshot, Stop, StreamHealth,
};

/// Most events that a sink is given at a time, and most bytes of objects in them. A batch is a
/// commit or a write, so it pays to have many; and it is held twice while it is under way.
const BATCH: (usize, usize) = (200, 1 << 20);
/// A sink that has not taken a batch after this long is taken for stuck, and given it anew.
const DELIVERY_LIMIT: Duration = Duration::from_secs(120);
/// What is left to a sink when the agent ends.
const FLUSH_LIMIT: Duration = Duration::from_secs(3);
/// How often the queue gauges are refreshed: events age even while nothing happens.
const MEASURE_INTERVAL: Duration = Duration::from_secs(5);
/// Pause before an area is looked at once more that could not be listed, or had more than there was
/// room for.
const LOOK_AGAIN: BackoffPolicy = BackoffPolicy {
    first: Duration::from_secs(5),
    max: Duration::from_secs(60),
    reset_after: Duration::from_secs(120),
};
const RETRY: BackoffPolicy = BackoffPolicy {
    first: Duration::from_millis(500),
    max: Duration::from_secs(30),
    reset_after: Duration::from_secs(60),
};

/// Looks at the cluster for a sink.
pub(super) trait Look: Send + Sync + 'static {
    /// Reads an object that is in doubt, and tells the sink of it.
    fn settle<'a>(&'a self, outlet: &'a Outlet, doubt: &'a Doubt) -> BoxFuture<'a, ()>;
    /// Lists an area that is behind, and tells the sink of it as it has room; says whether it could.
    fn list<'a>(&'a self, outlet: &'a Outlet, area: &'a Area) -> BoxFuture<'a, bool>;
}

/// What a queue shows of itself.
#[derive(Debug, Clone, Serialize)]
pub struct EventQueueState {
    /// Name of the sink.
    pub sink: String,
    /// Events that wait.
    pub waiting: usize,
    /// Events that the sink has taken.
    pub delivered: u64,
    /// Objects that the sink is known to have.
    pub objects: usize,
    /// Areas that have more than there was room for.
    pub behind: usize,
    /// Why the sink does not take events, and since when; absent while it does.
    pub failing: Option<(String, Timestamp)>,
}

/// When the sink's state file is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Save {
    /// After each batch.
    Normal,
    /// Not now: a write failed, and records are buffered until the backoff ends.
    BackingOff,
    /// As soon as possible, even without a batch.
    Retry,
}

/// The actor of one sink. See the module.
pub(super) struct EventQueue {
    outlet: Arc<Outlet>,
    look: Arc<dyn Look>,
    io: Io,
    /// `None` where nothing is kept over a restart.
    memory: Option<Arc<Memory>>,
    save: Save,
    save_backoff: Backoff,
    save_health: StreamHealth,
    /// Locked while it is given a batch; one that is stuck keeps the lock.
    sink: Arc<Mutex<Box<dyn Sink>>>,
    window: Duration,
    /// Until when what waits waits for more; `None` while nothing does.
    collecting: Option<Instant>,
    delivering: bool,
    looking: bool,
    look_backoff: Backoff,
    listening: Option<SpawnHandle>,
    backoff: Backoff,
    failing: Option<(String, Timestamp)>,
    delivered: u64,
    stopping: bool,
    /// Nothing more is given to the sink.
    drained: Arc<Notify>,
}

impl std::fmt::Debug for EventQueue {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("EventQueue")
            .field("sink", self.outlet.sink())
            .field("failing", &self.failing)
            .finish_non_exhaustive()
    }
}

impl EventQueue {
    pub(super) fn new(
        outlet: Arc<Outlet>,
        look: Arc<dyn Look>,
        io: Io,
        memory: Option<Arc<Memory>>,
        sink: Box<dyn Sink>,
        health: &Health,
    ) -> Self {
        let storage = format!("agent/{}/sink/{}/storage", outlet.cluster(), outlet.sink());
        Self {
            save: Save::Normal,
            save_backoff: Backoff::new(RETRY),
            save_health: health.optional_stream(storage),
            window: sink.window(),
            collecting: None,
            outlet,
            look,
            io,
            memory,
            sink: Arc::new(Mutex::new(sink)),
            delivering: false,
            looking: false,
            listening: None,
            look_backoff: Backoff::new(LOOK_AGAIN),
            backoff: Backoff::new(RETRY),
            failing: None,
            delivered: 0,
            stopping: false,
            drained: Arc::default(),
        }
    }

    /// Waits for something to do.
    fn listen(&mut self, ctx: &mut Context<Self>) {
        let outlet = Arc::clone(&self.outlet);
        let work = async move { outlet.work.notified().await };
        let listening = ctx.spawn(wrap_future::<_, Self>(work).map(|(), actor, ctx| {
            actor.listen(ctx);
            actor.advance(ctx);
        }));
        self.listening = Some(listening);
    }

    fn advance(&mut self, ctx: &mut Context<Self>) {
        self.deliver(ctx);
        if !self.stopping {
            self.look(ctx);
        }
    }

    fn deliver(&mut self, ctx: &mut Context<Self>) {
        if self.delivering || self.collects(ctx) {
            return;
        }
        self.collecting = None;
        let batch = self.outlet.take(BATCH.0, BATCH.1);
        if batch.is_empty() && !self.outlet.has_records() && self.save != Save::Retry {
            if self.stopping {
                self.drained.notify_one();
            }
            return;
        }
        self.delivering = true;
        let (number, oldest) = (batch.len(), batch.first().map(|event| event.seen));
        let (sink, memory) = (Arc::clone(&self.sink), self.memory.clone());
        let outlet = Arc::clone(&self.outlet);
        let when = self.save;
        let task = self.io.run(async move {
            let result = give(&sink, &batch).await;
            // Events are recorded only once the sink has them.
            let last = batch.last().filter(|_| result.is_ok());
            let records = outlet.delivered(last.map_or(0, |event| event.sequence));
            (result, save(memory, records, when).await)
        });
        ctx.spawn(task.into_actor(self).map(move |outcome, actor, ctx| {
            let (result, saved) =
                outcome.unwrap_or_else(|error| (Err(SinkError::new(error.to_string())), None));
            if let Some(saved) = saved {
                actor.saved(saved, ctx);
            }
            if number > 0 {
                metrics::delivery(&actor.outlet, oldest, result.is_ok());
            }
            match result {
                Ok(()) => {
                    actor.delivered += number as u64;
                    if number > 0 {
                        actor.backoff.succeeded();
                    }
                    actor.outlet.set_failing(None);
                    if actor.failing.take().is_some() {
                        info!(sink = %actor.outlet.sink(), "sink recovered");
                    }
                    actor.delivering = false;
                    actor.advance(ctx);
                }
                Err(SinkError { text: error, lost }) => {
                    actor.outlet.not_delivered();
                    if actor.stopping {
                        actor.drained.notify_one();
                    }
                    if lost {
                        warn!(
                            sink = %actor.outlet.sink(),
                            "sink lost its state, resending all objects"
                        );
                        actor.outlet.tell_anew();
                    }
                    let pause = actor.backoff.failed();
                    if actor
                        .failing
                        .as_ref()
                        .is_none_or(|(last, _)| *last != error)
                    {
                        warn!(
                            sink = %actor.outlet.sink(), error,
                            "failed to deliver events to sink, retrying"
                        );
                    }
                    actor.outlet.set_failing(Some(error.clone()));
                    let since = actor.failing.take().map(|(_, since)| since);
                    actor.failing = Some((error, since.unwrap_or_else(Timestamp::now)));
                    ctx.run_later(pause, |actor, ctx| {
                        actor.delivering = false;
                        // It has waited.
                        actor.collecting = Some(Instant::now());
                        actor.advance(ctx);
                    });
                }
            }
        }));
    }

    /// Handles the result of a write to the state file. Delivery goes on either way.
    fn saved(&mut self, result: Result<(), String>, ctx: &mut Context<Self>) {
        let (sink, was_failing) = (self.outlet.sink(), self.save != Save::Normal);
        let Err(error) = result else {
            if was_failing {
                info!(%sink, "state file of sink recovered");
            }
            self.save = Save::Normal;
            self.save_health.alive();
            return;
        };
        if !was_failing {
            warn!(%sink, error, "failed to record delivered events, a restart may resend them");
        }
        self.save = Save::BackingOff;
        self.save_health.failing(format!("failed to write {error}"));
        ctx.run_later(self.save_backoff.failed(), |actor, ctx| {
            actor.end_save_backoff();
            actor.deliver(ctx);
        });
    }

    fn end_save_backoff(&mut self) {
        if self.save == Save::BackingOff {
            self.save = Save::Retry;
        }
    }

    /// Whether what waits is to wait for more; if it is the first, its time begins.
    fn collects(&mut self, ctx: &mut Context<Self>) -> bool {
        let waiting = self.outlet.waiting();
        let is_full = waiting >= BATCH.0 || !self.outlet.has_ease();
        if waiting == 0 || is_full || self.stopping || self.window.is_zero() {
            return false;
        }
        let now = Instant::now();
        if let Some(until) = self.collecting {
            return now < until;
        }
        self.collecting = Some(now + self.window);
        ctx.run_later(self.window, Self::advance);
        true
    }

    /// Looks at what is in doubt, or at an area that is behind.
    fn look(&mut self, ctx: &mut Context<Self>) {
        if self.looking {
            return;
        }
        let doubts = self.outlet.doubts();
        let area = if doubts.is_empty() {
            self.outlet.behind()
        } else {
            None
        };
        if doubts.is_empty() && area.is_none() {
            return;
        }
        self.looking = true;
        let (look, outlet) = (Arc::clone(&self.look), Arc::clone(&self.outlet));
        let task = self.io.run(async move {
            for doubt in doubts {
                look.settle(&outlet, &doubt).await;
            }
            match area {
                Some(area) => look.list(&outlet, &area).await,
                None => true,
            }
        });
        ctx.spawn(task.into_actor(self).map(move |whole, actor, ctx| {
            actor.looking = false;
            if let Some(area) = actor.outlet.looked(whole.unwrap_or(false)) {
                // Others have their turn meanwhile.
                let pause = actor.look_backoff.failed();
                ctx.run_later(pause, move |actor, _| actor.outlet.is_behind(&area));
            }
            actor.advance(ctx);
        }));
    }
}

/// Gives the sink a batch.
async fn give(sink: &Mutex<Box<dyn Sink>>, batch: &[Event]) -> Result<(), SinkError> {
    if batch.is_empty() {
        return Ok(());
    }
    let given = async { sink.lock().await.deliver(batch).await };
    tokio::time::timeout(DELIVERY_LIMIT, given)
        .await
        .map_err(|_| SinkError::new(format!("no answer within {DELIVERY_LIMIT:?}")))?
}

/// Writes or buffers the records. Returns `None` if no write was attempted.
async fn save(
    memory: Option<Arc<Memory>>,
    records: Vec<Record>,
    when: Save,
) -> Option<Result<(), String>> {
    let memory = memory.filter(|_| !records.is_empty() || when == Save::Retry)?;
    if when == Save::BackingOff {
        memory.buffer(&records);
        return None;
    }
    let written = tokio::task::spawn_blocking(move || memory.record(&records)).await;
    Some(written.unwrap_or_else(|error| Err(error.to_string())))
}

impl Actor for EventQueue {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.run_interval(MEASURE_INTERVAL, |actor, _| actor.outlet.measure());
        self.listen(ctx);
        self.advance(ctx);
    }
}

impl Supervised for EventQueue {
    fn restarting(&mut self, _: &mut Self::Context) {
        // What was taken is taken again; the sink may have had it.
        if self.delivering {
            self.outlet.not_delivered();
        }
        if let Some(area) = self.outlet.looked(false) {
            self.outlet.is_behind(&area);
        }
        (self.delivering, self.looking, self.listening) = (false, false, None);
        self.collecting = None;
        self.stopping = false;
        self.end_save_backoff();
    }
}

impl Handler<Snapshot> for EventQueue {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        let (objects, behind) = self.outlet.sizes();
        Snapshot::of(&EventQueueState {
            sink: self.outlet.sink().to_string(),
            waiting: self.outlet.waiting(),
            delivered: self.delivered,
            objects,
            behind,
            failing: self.failing.clone(),
        })
    }
}

/// Gives the sink what it takes within a moment, and ends.
impl Handler<Stop> for EventQueue {
    type Result = ResponseActFuture<Self, ()>;

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) -> Self::Result {
        self.stopping = true;
        self.end_save_backoff();
        if let Some(listening) = self.listening.take() {
            ctx.cancel_future(listening);
        }
        if self.failing.is_some() {
            self.drained.notify_one();
        } else {
            self.deliver(ctx);
        }
        let drained = Arc::clone(&self.drained);
        let flushed = async move {
            let _ = tokio::time::timeout(FLUSH_LIMIT, drained.notified()).await;
        };
        Box::pin(flushed.into_actor(self).map(|(), actor, ctx| {
            let left = actor.outlet.waiting();
            if left > 0 {
                warn!(
                    sink = %actor.outlet.sink(), events = left,
                    "stopped with undelivered events"
                );
            }
            ctx.stop();
        }))
    }
}
