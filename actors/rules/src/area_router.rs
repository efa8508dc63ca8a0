//! Routes the events of one area to the queues of its sinks.
//!
//! A router is immutable and runs on the informer's worker. When rules change, the supervisor builds
//! a new one and sends it to the queues first, then to the informers. A queue rejects a batch from a
//! replaced router and replies with the current one, which routes the batch again. So no batch is
//! judged by outdated rules, and a sink that was just added misses nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::{Message, Recipient};
use futures::future::{BoxFuture, join_all};
use muster_informers::{Area, AreaEvent, AreaFilter};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::observation::{DecodedObject, Observation, Route, object_key};

/// Maximum size of the batches in a queue's mailbox. A larger batch is admitted alone.
const MAILBOX_BYTES: u32 = 4 << 20;
/// Maximum number of batches in a queue's mailbox. This leaves half of its 16 slots for commands.
const MAILBOX_BATCHES: u32 = 8;
/// How long an informer waits for a queue, which normally replies at once. Informers are shared, so
/// a queue that keeps panicking must not hold up other sinks or works.
const REPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// A batch of observations for one sink.
#[derive(Debug, Message)]
#[rtype(result = "Result<(), Superseded>")]
pub(crate) struct Observed {
    pub(crate) route: Arc<Route>,
    /// The generation of the router that sent the batch.
    pub(crate) generation: u64,
    pub(crate) informer: u64,
    pub(crate) observations: Vec<Observation>,
    /// The batch's share of the mailbox, released when it has been handled.
    _permit: OwnedSemaphorePermit,
}

/// A batch was rejected because this router has replaced its sender.
#[derive(Debug)]
pub(crate) struct Superseded(pub(crate) Arc<AreaRouter>);

/// The address of a sink's queue, bounded in batches and in bytes.
#[derive(Debug, Clone)]
pub(crate) struct QueueMailbox {
    queue: Recipient<Observed>,
    free_bytes: Arc<Semaphore>,
    /// Set when a reply times out. Batches are dropped until the queue clears it and relists.
    stalled: Arc<AtomicBool>,
}

impl QueueMailbox {
    pub(crate) fn new(queue: Recipient<Observed>, stalled: Arc<AtomicBool>) -> Self {
        Self {
            queue,
            stalled,
            free_bytes: Arc::new(Semaphore::new(MAILBOX_BYTES as usize)),
        }
    }

    /// Sends a batch and waits until the queue has buffered it. Never waits for the sink.
    pub(crate) async fn send(
        &self,
        route: Arc<Route>,
        generation: u64,
        informer: u64,
        observations: Vec<Observation>,
    ) -> Result<(), Superseded> {
        if self.stalled.load(Ordering::SeqCst) {
            return Ok(());
        }
        let bytes: usize = observations.iter().map(Observation::bytes).sum();
        let share = u32::try_from(bytes)
            .unwrap_or(u32::MAX)
            .clamp(MAILBOX_BYTES / MAILBOX_BATCHES, MAILBOX_BYTES);
        let reply = async {
            let permit = Arc::clone(&self.free_bytes)
                .acquire_many_owned(share)
                .await
                .ok()?;
            let batch = Observed {
                route,
                generation,
                informer,
                observations,
                _permit: permit,
            };
            self.queue.send(batch).await.ok()
        };
        let Ok(reply) = tokio::time::timeout(REPLY_TIMEOUT, reply).await else {
            self.stalled.store(true, Ordering::SeqCst);
            return Ok(());
        };
        // A queue that dropped the reply has stopped, or has panicked and will relist.
        reply.unwrap_or(Ok(()))
    }
}

/// The current router of each subscribed area.
pub(crate) type Routers = BTreeMap<Area, Arc<AreaRouter>>;

/// The routes of one area.
#[derive(Debug)]
pub(crate) struct AreaRouter {
    pub(crate) area: Area,
    pub(crate) kind: Arc<str>,
    /// Greater than the generation of any earlier router of the area.
    pub(crate) generation: u64,
    /// The generation of the subscription's first router. Informers list only for that one.
    pub(crate) epoch: u64,
    pub(crate) sinks: BTreeMap<Arc<str>, (Arc<Route>, QueueMailbox)>,
}

impl AreaRouter {
    pub(crate) fn route(&self, sink: &str) -> Option<&Arc<Route>> {
        self.sinks.get(sink).map(|(route, _)| route)
    }

    /// Returns one batch for each sink, in the order of `self.sinks`.
    fn observe(&self, events: &[AreaEvent]) -> Vec<Vec<Observation>> {
        let mut batches: Vec<_> = self
            .sinks
            .keys()
            .map(|_| Vec::with_capacity(events.len()))
            .collect();
        let mut push = |observe: &mut dyn FnMut(&Route) -> Observation| {
            for (batch, (route, _)) in batches.iter_mut().zip(self.sinks.values()) {
                batch.push(observe(route));
            }
        };
        for event in events {
            match event {
                AreaEvent::ListStarted => push(&mut |_| Observation::ListStarted),
                AreaEvent::Applied(object) => {
                    if let Some(mut object) = DecodedObject::new(&self.area, &self.kind, object) {
                        push(&mut |route| object.observe(route));
                    }
                }
                AreaEvent::Deleted(object) => push(&mut |_| Observation::Unmatched {
                    key: object_key(&self.area, object.namespace(), object.name()),
                    version: object.version(),
                }),
                AreaEvent::ListFinished(listed) => {
                    push(&mut |_| Observation::ListFinished(Arc::clone(listed)));
                }
            }
        }
        batches
    }

    /// Sends the events to the sinks that have not `accepted` them yet. Returns this router's
    /// successor if a queue knows of one.
    async fn send(
        &self,
        informer: u64,
        events: &[AreaEvent],
        accepted: &mut Vec<Arc<str>>,
    ) -> Option<Arc<Self>> {
        let mut sends = Vec::new();
        for ((sink, (route, mailbox)), batch) in self.sinks.iter().zip(self.observe(events)) {
            if !accepted.contains(sink) {
                let reply = mailbox.send(Arc::clone(route), self.generation, informer, batch);
                sends.push(async move { (sink, reply.await) });
            }
        }
        let mut successor = None;
        for (sink, reply) in join_all(sends).await {
            match reply {
                Ok(()) => accepted.push(Arc::clone(sink)),
                Err(Superseded(router)) => successor = Some(router),
            }
        }
        successor
    }
}

impl AreaFilter for AreaRouter {
    fn forward<'a>(&'a self, informer: u64, events: &'a [AreaEvent]) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut accepted = Vec::new();
            let mut successor = self.send(informer, events, &mut accepted).await;
            while let Some(router) = successor {
                successor = router.send(informer, events, &mut accepted).await;
            }
        })
    }
}
