//! The task that runs an informer's watch and owns its routing state.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::{FutureExt, StreamExt};
use kube::Api;
use kube::runtime::watcher::{self, Event};
use muster_kubeclient::answer_of;
use muster_runtime::supervision::StreamHealth;
use muster_runtime::watching::{PANIC_DELAY, report_panic, watch_inline};
use muster_watchrules::watch_plan::WatchKey;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use super::area_forwarder::AreaForwarder;
use super::messages::{ScopeDelta, ScopeSnapshot, Status};
use super::object_router::ObjectRouter;
use super::slot::Slot;
use crate::area::AreaEvent;
use crate::batches::RESEND_DELAY;
use crate::metrics;
use crate::object::WatchedObject;

/// A batch ends when the watch has no event ready, or after this many events. At about 10 µs per
/// event, a busy watch delays an observation by less than a millisecond.
const MAX_BATCH: usize = 64;

/// The minimum time between two batches for areas, unless one is full. A batch wakes three threads
/// on its way to a sink, which costs more than an event does. A quiet area is not delayed.
const AREA_INTERVAL: Duration = Duration::from_millis(5);

/// Event counters for `/debug/actors`.
#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) seen: AtomicU64,
    pub(super) wanted: AtomicU64,
}

impl Counters {
    fn count(&self, wanted: bool) {
        self.seen.fetch_add(1, Ordering::Relaxed);
        self.wanted.fetch_add(wanted.into(), Ordering::Relaxed);
        metrics::event(wanted);
    }
}

#[derive(Debug)]
pub(super) struct Worker {
    informer: u64,
    key: WatchKey,
    deltas: mpsc::Receiver<ScopeDelta>,
    statuses: mpsc::Sender<Status>,
    objects: ObjectRouter,
    areas: AreaForwarder,
    /// Events handled since the oldest unsent one.
    batch_len: usize,
    /// When areas may get their next batch.
    areas_due: Instant,
    counters: Arc<Counters>,
}

impl Worker {
    pub(super) fn new(
        informer: u64,
        key: WatchKey,
        scope: ScopeSnapshot,
        statuses: mpsc::Sender<Status>,
        counters: Arc<Counters>,
    ) -> Self {
        let mut areas = AreaForwarder::default();
        areas.replace(scope.areas);
        Self {
            informer,
            key,
            deltas: scope.deltas,
            statuses,
            objects: ObjectRouter::new(scope.objects),
            areas,
            batch_len: 0,
            areas_due: Instant::now(),
            counters,
        }
    }

    /// Watches until cancelled. A panic in a filter causes a relist.
    pub(super) async fn run(
        mut self,
        api: Api<WatchedObject>,
        config: watcher::Config,
        health: StreamHealth,
        slot: &Slot,
    ) {
        loop {
            let watch = AssertUnwindSafe(self.watch(&api, &config, &health, slot));
            let Err(panic) = watch.catch_unwind().await else {
                return;
            };
            report_panic(&health, panic.as_ref());
            self.objects.flush();
            sleep(PANIC_DELAY).await;
        }
    }

    async fn watch(
        &mut self,
        api: &Api<WatchedObject>,
        config: &watcher::Config,
        health: &StreamHealth,
        slot: &Slot,
    ) {
        let mut events = watch_inline(api, config, health, |event| match event {
            Ok(event) => Some(Ok(event)),
            Err(error) => Status::refused(answer_of(error)?).map(Err),
        });
        let mut resend_at = None;
        // After a list, the next poll of `events` sends the watch request.
        let mut needs_slot = false;
        loop {
            if resend_at.is_none() && self.objects.batches.has_refused() {
                resend_at = Some(Instant::now() + RESEND_DELAY);
            }
            let resend_due = async move {
                sleep_until(resend_at?).await;
                Some(())
            };
            let may_flush = self.objects.batches.has_ready()
                || self.batch_len >= MAX_BATCH
                || self.areas_due <= Instant::now();
            let flush_at = (!may_flush).then_some(self.areas_due);
            let flush_due = async move {
                if let Some(at) = flush_at {
                    sleep_until(at).await;
                }
            };
            tokio::select! {
                biased;
                Some(()) = resend_due => {
                    resend_at = None;
                    self.objects.batches.resend();
                }
                () = slot.granted(), if needs_slot => needs_slot = false,
                event = events.next(), if !needs_slot && self.batch_len < MAX_BATCH => {
                    let status = match event {
                        Some(Ok(event)) => self.route(event),
                        Some(Err(refused)) => Some(refused),
                        None => return,
                    };
                    if let Some(status) = status {
                        needs_slot = status == Status::Synced;
                        // The supervisor may close an informer in response, so deliver first.
                        self.flush().await;
                        if self.statuses.send(status).await.is_err() {
                            return;
                        }
                    }
                }
                () = flush_due, if self.batch_len > 0 => self.flush().await,
                Some(delta) = self.deltas.recv() => self.apply(delta),
            }
        }
    }

    fn apply(&mut self, delta: ScopeDelta) {
        match delta {
            ScopeDelta::Subscribed(subscription) => self.objects.insert(subscription),
            ScopeDelta::Unsubscribed(subscriptions) => {
                for subscription in subscriptions {
                    self.objects.remove(&subscription);
                }
            }
            ScopeDelta::AreasReplaced(areas) => self.areas.replace(areas),
        }
    }

    fn route(&mut self, event: Event<WatchedObject>) -> Option<Status> {
        // The supervisor queues a delta before it acknowledges the subscription. Applying deltas
        // first therefore guarantees that no change after the acknowledgement is filtered out.
        while let Ok(delta) = self.deltas.try_recv() {
            self.apply(delta);
        }
        match event {
            Event::Init => {
                self.objects.list_started();
                self.areas.list_started(&self.key);
                // End the batch, so that areas learn of the list before its request is sent.
                self.batch_len = MAX_BATCH;
            }
            Event::InitApply(object) | Event::Apply(object) => {
                let object = Arc::new(object);
                let in_area = self.areas.push(AreaEvent::Applied, &object);
                self.counters
                    .count(self.objects.applied(&object) || in_area);
            }
            Event::Delete(object) => {
                let object = Arc::new(object);
                let in_area = self.areas.push(AreaEvent::Deleted, &object);
                self.counters
                    .count(self.objects.deleted(&object) || in_area);
            }
            Event::InitDone => {
                self.objects.list_finished();
                self.areas.list_finished();
                return Some(Status::Synced);
            }
        }
        if self.objects.batches.has_ready() || self.areas.has_ready() {
            self.batch_len += 1;
        }
        None
    }

    async fn flush(&mut self) {
        self.batch_len = 0;
        self.objects.flush();
        if self.areas.has_ready() {
            self.areas_due = Instant::now() + AREA_INTERVAL;
            self.areas.flush(self.informer).await;
        }
    }
}
