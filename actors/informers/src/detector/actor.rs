//! `ChangeDetector`: tells the readers of one cluster whether their polls can be skipped.
//!
//! A reader may stop polling on [`Staleness::Unchanged`] only. It gets another verdict when one of its
//! objects moves, and also when that can no longer be ruled out: a source fails, a scope cannot be
//! listed, or this actor restarts.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use actix::{
    Actor, ActorContext, ActorFutureExt, Addr, AsyncContext, Context, Handler, Message,
    MessageResult, Recipient, SpawnHandle, StreamHandler, Supervised, fut::wrap_future,
};
use kube::Client;
use muster_runtime::supervision::{Io, Refused, Snapshot, Stop, tell};
use muster_watchrules::watch_plan::{Resource, Scope, WatchKey, WatchLimits, plan};
use serde::Serialize;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::Instant;
use tracing::{error, info};

use super::index::{Index, Reads, Staleness};
use super::source::{RETRY_AFTER, Report, Source, SourceDeps, SourceEvent};
use crate::batches::RESEND_DELAY;
use crate::object::ObjectPath;
use crate::supervisor::WatchSupervisor;

/// How long to collect new objects before planning. Their drift is noticed that much later.
const COLLECT_INTERVAL: Duration = Duration::from_millis(200);
/// A pass sends one message. A reader whose message is refused just keeps polling.
const MAILBOX_CAPACITY: usize = 256;
/// Events that may wait for the actor. Lists are events too, so this is small.
const EVENT_BUFFER: usize = 16;
/// A scope is listed again if that confirms this many new objects, and a tenth of all.
const MIN_UNCONFIRMED: usize = 8;
const CONCURRENT_LISTS: usize = 4;
/// Up to this many scopes are never merged into cluster-wide ones, however few slots there are.
const NARROW_SCOPES: usize = 10;

/// The settings of a [`ChangeDetector`]. As a message, it replaces them and makes all readers poll.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub struct DetectorSettings {
    /// The time between two lists of a scope that has no watch, plus up to 25% jitter.
    pub interval: Duration,
    /// The number of watches to plan for. The supervisor may lend fewer slots.
    pub max_watches: usize,
}

/// Replaces the objects of a reader.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Track {
    pub(super) id: u64,
    pub(super) recipient: Arc<Recipient<Judged>>,
    pub(super) reads: Reads,
}

/// Removes a reader.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Untrack(pub(super) u64);

/// The verdict on a reader's reads. For the same reads, only more urgent ones follow,
/// `Unchanged` after `Unknown`, and the same one again for each further edit.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct Judged {
    /// See [`Reads::serial`].
    pub serial: u64,
    /// The verdict.
    pub verdict: Staleness,
    /// The objects that have drifted, if events have shown which.
    pub edited: Vec<ObjectPath>,
}

/// A snapshot of a [`ChangeDetector`].
#[derive(Debug, Clone, Serialize)]
pub struct ChangeDetectorState {
    /// The works whose objects are tracked.
    pub tracked: usize,
    /// How many of them skip their polls.
    pub settled: usize,
    /// The scopes that are watched or listed, and whether that currently works.
    pub scopes: BTreeMap<String, bool>,
    /// The scopes that cannot be listed, with the reason.
    pub unusable: BTreeMap<String, String>,
}

/// A running source. Its task ends when `task` is cancelled.
#[derive(Debug)]
struct Running {
    id: u64,
    may_watch: bool,
    /// Whether it has listed, and not failed since.
    works: bool,
    objects: watch::Sender<usize>,
    task: SpawnHandle,
}

#[derive(Debug)]
struct Unusable {
    error: String,
    since: Instant,
    /// The number of tracked objects at that time. Twice as many are worth another attempt.
    objects: usize,
}

/// The actor that follows the metadata of one cluster's polled objects.
pub struct ChangeDetector {
    deps: SourceDeps,
    io: Io,
    settings: DetectorSettings,
    index: Index,
    recipients: HashMap<u64, Arc<Recipient<Judged>>>,
    sources: HashMap<WatchKey, Running>,
    keys: HashMap<u64, WatchKey>,
    last_id: u64,
    unusable: HashMap<WatchKey, Unusable>,
    is_replan_due: bool,
    is_resend_due: bool,
}

impl fmt::Debug for ChangeDetector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ChangeDetector")
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

impl ChangeDetector {
    /// Creates a detector that borrows the slots of its watches from `supervisor`.
    pub fn new(
        client: Client,
        supervisor: Addr<WatchSupervisor>,
        settings: DetectorSettings,
        io: Io,
    ) -> Self {
        Self {
            deps: SourceDeps {
                client,
                supervisor,
                lists: Arc::new(Semaphore::new(CONCURRENT_LISTS)),
                // Replaced at each start.
                events: mpsc::channel(1).0,
            },
            io,
            settings,
            index: Index::default(),
            recipients: HashMap::new(),
            sources: HashMap::new(),
            keys: HashMap::new(),
            last_id: 0,
            unusable: HashMap::new(),
            is_replan_due: false,
            is_resend_due: false,
        }
    }

    fn replan_soon(&mut self, ctx: &mut Context<Self>) {
        if !std::mem::replace(&mut self.is_replan_due, true) {
            ctx.run_later(COLLECT_INTERVAL, |actor, ctx| {
                actor.is_replan_due = false;
                actor.replan(ctx);
            });
        }
    }

    /// Starts and stops sources. A new source lists first, which makes up for any gap.
    fn replan(&mut self, ctx: &mut Context<Self>) {
        self.unusable.retain(|key, unusable| {
            unusable.since.elapsed() < RETRY_AFTER
                && self.index.size_of(key).0 < 2 * unusable.objects
        });
        let demands = self.index.demands();
        let limits = WatchLimits {
            max_watches: self.settings.max_watches.max(NARROW_SCOPES),
            ..WatchLimits::default()
        };
        let open = self.sources.keys().cloned().collect();
        let plan = plan(&demands, limits, &open, |key| {
            self.unusable.contains_key(key)
        });
        let planned: HashSet<_> = plan.watches.iter().chain(&plan.waiting).collect();
        for key in open.iter().filter(|key| !planned.contains(key)) {
            self.stop_source(key, ctx);
        }
        let mut slots = self.settings.max_watches;
        for key in plan.watches.iter().chain(&plan.waiting) {
            let (objects, is_polled) = self.index.size_of(key);
            // A second watch of watched objects would double the cost of their changes.
            let may_watch = is_polled && slots > 0;
            slots -= usize::from(may_watch);
            let is_worth_a_list =
                self.index.unconfirmed_in(key) >= MIN_UNCONFIRMED.max(objects / 10);
            match self.sources.get(key) {
                Some(source)
                    if source.may_watch == may_watch && !(source.works && is_worth_a_list) =>
                {
                    source.objects.send_replace(objects);
                }
                _ => self.start_source(key, may_watch, objects, ctx),
            }
        }
        for demand in &demands {
            let name = demand.names.first();
            let mut keys = keys_around(&demand.resource, &demand.namespace, name);
            if !keys.any(|key| planned.contains(&key)) {
                self.index.lost(&demand.wide(), false);
            }
        }
        self.send_verdicts(ctx);
    }

    fn start_source(
        &mut self,
        key: &WatchKey,
        may_watch: bool,
        objects: usize,
        ctx: &mut Context<Self>,
    ) {
        self.stop_source(key, ctx);
        self.last_id += 1;
        let id = self.last_id;
        let objects = watch::Sender::new(objects);
        let source = Source {
            deps: self.deps.clone(),
            id,
            key: key.clone(),
            interval: self.settings.interval,
            may_watch,
            objects: objects.subscribe(),
        };
        let task = wrap_future::<_, Self>(self.io.run(source.run()));
        let task = ctx.spawn(task.map(move |result, actor, ctx| {
            if let (Err(error), Some(key)) = (result, actor.keys.get(&id).cloned()) {
                error!(scope = %key, %error, "metadata source ended early, polling instead");
                actor.give_up(key, error.to_string(), true, ctx);
                actor.send_verdicts(ctx);
            }
        }));
        let running = Running {
            id,
            may_watch,
            works: false,
            objects,
            task,
        };
        self.keys.insert(id, key.clone());
        self.sources.insert(key.clone(), running);
    }

    fn stop_source(&mut self, key: &WatchKey, ctx: &mut Context<Self>) {
        if let Some(source) = self.sources.remove(key) {
            self.keys.remove(&source.id);
            ctx.cancel_future(source.task);
        }
    }

    /// Leaves a scope to narrower ones, or to polls.
    fn give_up(&mut self, key: WatchKey, error: String, is_poll: bool, ctx: &mut Context<Self>) {
        self.stop_source(&key, ctx);
        self.index.lost(&key, is_poll);
        let unusable = Unusable {
            error,
            since: Instant::now(),
            objects: self.index.size_of(&key).0,
        };
        self.unusable.insert(key, unusable);
        self.replan_soon(ctx);
        ctx.run_later(RETRY_AFTER, Self::replan_soon);
    }

    fn send_verdicts(&mut self, ctx: &mut Context<Self>) {
        if self.is_resend_due {
            return;
        }
        let mut edited = self.index.take_edited();
        for (id, (serial, verdict)) in self.index.take_verdicts().drain() {
            let judged = Judged {
                serial,
                verdict,
                edited: edited.remove(&id).unwrap_or_default(),
            };
            if let Some(recipient) = self.recipients.get(&id)
                && let Err(Refused::Full(_)) = tell(&**recipient, judged)
            {
                self.index.requeue_verdict(id, (serial, verdict));
                self.is_resend_due = true;
            }
        }
        if self.is_resend_due {
            ctx.run_later(RESEND_DELAY, |actor, ctx| {
                actor.is_resend_due = false;
                actor.send_verdicts(ctx);
            });
        }
    }
}

/// Returns the scopes that contain a namespace, and with `name` also that of one object in it.
fn keys_around(
    resource: &Resource,
    namespace: &Arc<str>,
    name: Option<&Arc<str>>,
) -> impl Iterator<Item = WatchKey> {
    let object = name.map(|name| Scope::Object {
        namespace: Arc::clone(namespace),
        name: Arc::clone(name),
    });
    let scopes = [Scope::Cluster, Scope::Namespace(Arc::clone(namespace))];
    scopes.into_iter().chain(object).map(|scope| WatchKey {
        resource: resource.clone(),
        scope,
    })
}

impl Actor for ChangeDetector {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.set_mailbox_capacity(MAILBOX_CAPACITY);
        let (sender, mut events) = mpsc::channel(EVENT_BUFFER);
        self.deps.events = sender;
        ctx.add_stream(futures::stream::poll_fn(move |cx| events.poll_recv(cx)));
        self.send_verdicts(ctx);
    }
}

impl Supervised for ChangeDetector {
    fn restarting(&mut self, _: &mut Self::Context) {
        // The panic may have left the index inconsistent. Each reader's next poll fills it again.
        self.index.lost_all();
        let mut verdicts = std::mem::take(&mut self.index).take_verdicts();
        for (id, verdict) in verdicts.drain() {
            self.index.requeue_verdict(id, verdict);
        }
        self.sources.clear();
        self.keys.clear();
        self.is_replan_due = false;
        self.is_resend_due = false;
    }
}

impl StreamHandler<Box<Report>> for ChangeDetector {
    fn handle(&mut self, message: Box<Report>, ctx: &mut Self::Context) {
        let Report { source, event } = *message;
        let Some(key) = self.keys.get(&source) else {
            return;
        };
        if let Some(source) = self.sources.get_mut(key) {
            source.works = matches!(event, SourceEvent::Listed { .. } | SourceEvent::Changed(_));
        }
        match event {
            SourceEvent::Listed { items, is_poll } => {
                let find = |namespace: &str, name: &str| items.find(namespace, name);
                self.index.listed(key, is_poll, find);
            }
            SourceEvent::Changed(item) => {
                let place = [&*item.namespace, &*item.name];
                self.index.changed(&key.resource, place, item.stamp);
            }
            SourceEvent::Failed { is_poll } => self.index.lost(key, is_poll),
            SourceEvent::Unusable { is_poll, error } => {
                info!(scope = %key, %error, "failed to list metadata, using a narrower scope or polls");
                self.give_up(key.clone(), error.to_string(), is_poll, ctx);
            }
        }
        self.send_verdicts(ctx);
    }

    /// The default would stop the actor.
    fn finished(&mut self, _: &mut Self::Context) {}
}

impl Handler<Track> for ChangeDetector {
    type Result = ();

    fn handle(&mut self, track: Track, ctx: &mut Self::Context) {
        self.recipients.insert(track.id, track.recipient);
        let is_covered = |path: &ObjectPath| {
            keys_around(&path.resource, &path.namespace, Some(&path.name))
                .any(|key| self.sources.get(&key).is_some_and(|source| source.works))
        };
        if self.index.track(track.id, track.reads, is_covered) {
            self.replan_soon(ctx);
        }
        self.send_verdicts(ctx);
    }
}

impl Handler<Untrack> for ChangeDetector {
    type Result = ();

    fn handle(&mut self, Untrack(id): Untrack, ctx: &mut Self::Context) {
        self.recipients.remove(&id);
        self.index.untrack(id);
        self.replan_soon(ctx);
    }
}

impl Handler<DetectorSettings> for ChangeDetector {
    type Result = ();

    fn handle(&mut self, settings: DetectorSettings, ctx: &mut Self::Context) {
        self.settings = settings;
        // Any setting of a reader may have changed what it reports.
        self.index.lost_all();
        for key in self.sources.keys().cloned().collect::<Vec<_>>() {
            self.stop_source(&key, ctx);
        }
        self.send_verdicts(ctx);
        // The supervisor gets its new limits in the meantime.
        self.replan_soon(ctx);
    }
}

impl Handler<Snapshot> for ChangeDetector {
    type Result = MessageResult<Snapshot>;

    fn handle(&mut self, _: Snapshot, _: &mut Self::Context) -> Self::Result {
        let (tracked, settled) = self.index.count_readers();
        let (sources, unusable) = (self.sources.iter(), self.unusable.iter());
        Snapshot::of(&ChangeDetectorState {
            tracked,
            settled,
            scopes: sources
                .map(|(key, source)| (key.to_string(), source.works))
                .collect(),
            unusable: unusable
                .map(|(key, unusable)| (key.to_string(), unusable.error.clone()))
                .collect(),
        })
    }
}

impl Handler<Stop> for ChangeDetector {
    type Result = ();

    fn handle(&mut self, _: Stop, ctx: &mut Self::Context) {
        ctx.stop();
    }
}
