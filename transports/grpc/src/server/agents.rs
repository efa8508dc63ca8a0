//! Connects the hub's source to the agents that have subscribed to works.
//!
//! Each agent has a queue of its own, and a full one never blocks: the source gets
//! [`Busy`](PublishError::Busy) and tries that work again later.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, Stream, stream};
use muster_cloudevents::bus::{
    Bus, BusEvent, Connection, Delivery, Publish, PublishError, Publisher, RECEIVE_WINDOW, Session,
    within_usual_size,
};
use muster_cloudevents::extension::{RESOURCE_ID, RESOURCE_VERSION, SEQUENCE_ID};
use muster_cloudevents::presence::Presence;
use muster_cloudevents::work::Form;
use muster_cloudevents::{DataType, Event, EventType, Outgoing, Stamp};
use prost::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::timeout;
use tonic::Status;

use super::errors::bad_request;
use super::registry::{Entry, Registered, Registry};
use super::reviews::User;
use crate::proto::CloudEvent;

/// The unread specs of one subscription, in bytes.
const QUEUE_BYTES: usize = 12 << 20;
/// Further room for resync requests, which are not retried. Also the most that one event counts for.
const RESERVED_BYTES: u32 = 4 << 20;
/// The unread specs of all subscriptions, in bytes. An empty queue takes one event regardless.
const TOTAL_BYTES: usize = 256 << 20;
/// How long a call waits for the source, which starts once it has listed the works.
const START_TIMEOUT: Duration = Duration::from_secs(4);

/// An event in a queue, with the room that it takes.
struct Queued(CloudEvent, [Option<OwnedSemaphorePermit>; 2]);

struct Queue {
    events: mpsc::UnboundedSender<Box<Queued>>,
    room: Arc<Semaphore>,
    limits: Limits,
}

/// What an agent can take.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) max_bytes: usize,
    pub(super) takes_large_objects: bool,
}

impl Queue {
    const CAPACITY: usize = QUEUE_BYTES + RESERVED_BYTES as usize;

    /// Takes room for an event, if there is any.
    fn reserve(
        &self,
        bytes: usize,
        is_request: bool,
        total: &Arc<Semaphore>,
    ) -> Option<[Option<OwnedSemaphorePermit>; 2]> {
        let bytes = u32::try_from(bytes).map_or(RESERVED_BYTES, |it| it.min(RESERVED_BYTES));
        let used = Self::CAPACITY - self.room.available_permits();
        let shared = Arc::clone(total).try_acquire_many_owned(bytes).ok();
        let fits = used + bytes as usize <= QUEUE_BYTES && shared.is_some();
        if !(fits || is_request || used == 0) {
            return None;
        }
        let own = Arc::clone(&self.room).try_acquire_many_owned(bytes).ok()?;
        Some([Some(own), shared])
    }
}

struct Shared {
    data_types: Vec<DataType>,
    queues: Registry<Queue>,
    total: Arc<Semaphore>,
    /// The receiving side of the source, while there is one.
    source: watch::Sender<Option<mpsc::Sender<BusEvent>>>,
    /// Clusters whose presence the source has yet to learn.
    changed: watch::Sender<BTreeSet<Arc<str>>>,
}

/// The [`Bus`] of the hub's source. It reports an agent as present while it is subscribed, so that
/// works for OCM's agents too. Clones share their state.
#[derive(Clone)]
pub struct Agents(Arc<Shared>);

impl fmt::Debug for Agents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Agents").field(&self.0.data_types).finish()
    }
}

/// Reports a cluster's presence again when its subscription ends.
struct Subscribed(Registered<Queue>, Agents);

impl Drop for Subscribed {
    fn drop(&mut self) {
        self.0.remove();
        self.1.presence_changed(&self.0.name);
    }
}

impl Agents {
    /// Creates a bus for events of these types. A subscription to one of them receives all.
    pub fn new(data_types: Vec<DataType>) -> Self {
        Self(Arc::new(Shared {
            data_types,
            queues: Registry::default(),
            total: Arc::new(Semaphore::new(TOTAL_BYTES)),
            source: watch::Sender::new(None),
            changed: watch::Sender::default(),
        }))
    }

    pub(super) fn carries(&self, data_type: &DataType) -> bool {
        self.0.data_types.contains(data_type)
    }

    pub(super) fn has_source(&self) -> bool {
        self.0.source.borrow().is_some()
    }

    async fn source(&self) -> Result<mpsc::Sender<BusEvent>, Status> {
        let mut source = self.0.source.subscribe();
        let _ = timeout(START_TIMEOUT, source.wait_for(Option::is_some)).await;
        let source = source.borrow().clone();
        source.ok_or_else(|| Status::unavailable("the hub has not listed its works yet"))
    }

    fn presence_changed(&self, cluster: &Arc<str>) {
        self.0
            .changed
            .send_if_modified(|clusters| clusters.insert(Arc::clone(cluster)));
    }

    /// Returns the events for a cluster. The stream ends when the agent has to resync.
    pub(super) async fn subscribe(
        &self,
        cluster: &str,
        user: &User,
        limits: Limits,
    ) -> Result<impl Stream<Item = CloudEvent> + use<>, Status> {
        self.source().await?;
        let (events, mut queued) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(Queue::CAPACITY));
        let queue = Queue {
            events,
            room,
            limits,
        };
        let subscribed = Subscribed(self.0.queues.add(cluster, user.key, queue), self.clone());
        self.presence_changed(&subscribed.0.name);
        Ok(stream::poll_fn(move |context| {
            let _keep = &subscribed;
            queued.poll_recv(context).map(|next| {
                let Queued(event, _room) = *next?;
                Some(event)
            })
        }))
    }

    /// Hands an agent's event to the source, and waits until that has handled it.
    pub(super) async fn receive(
        &self,
        cluster: String,
        event_type: &EventType,
        event: Event,
    ) -> Result<(), Status> {
        // The source would only log these.
        if !event_type.is_resync_request() && event_type.data_type == Form::Bundles.data_type() {
            event.require(RESOURCE_ID).map_err(bad_request)?;
            event.require(SEQUENCE_ID).map_err(bad_request)?;
            event
                .require_integer(RESOURCE_VERSION)
                .map_err(bad_request)?;
        }
        let source = self.source().await?;
        let (done, handled) = oneshot::channel::<()>();
        let delivery = Delivery::new(cluster, event.into(), Some(Box::new(|| drop(done))));
        let _ = source.send(delivery.into()).await;
        let _ = handled.await;
        if source.is_closed() {
            return Err(Status::unavailable("the hub has stopped sending works"));
        }
        Ok(())
    }

    fn send(&self, mut outgoing: Outgoing) -> Result<(), PublishError> {
        let mut properties = outgoing.message.properties.iter();
        // A broadcast needs no recipient, because the source asks each agent that connects.
        let Some((_, cluster)) = properties.rfind(|it| it.0 == "ce-clustername").cloned() else {
            return Ok(());
        };
        self.0.queues.with(&cluster, |queues| {
            if !queues.iter().all(|it| it.value.limits.takes_large_objects) {
                outgoing = within_usual_size(outgoing)?;
            }
            let (topic, event) = (outgoing.topic, CloudEvent::from(outgoing.message));
            let (bytes, is_request) =
                (event.encoded_len(), event.kind.ends_with(".resync_request"));
            let limit = queues.iter().map(|it| it.value.limits.max_bytes).min();
            match limit {
                None => return Ok(()), // the agent resyncs when it connects
                Some(limit) if bytes > limit => {
                    return Err(PublishError::TooLarge {
                        topic,
                        bytes,
                        limit,
                    });
                }
                Some(_) => {}
            }
            let reserve =
                |queue: &Entry<Queue>| queue.value.reserve(bytes, is_request, &self.0.total);
            let rooms: Vec<_> = queues.iter().map(reserve).collect();
            if rooms.iter().all(Option::is_none) {
                return Err(PublishError::Busy);
            }
            // A subscription that misses the event is ended, so that its agent resyncs.
            let mut copies = std::iter::repeat_n(event, rooms.len()).zip(rooms);
            queues.retain(|queue| match copies.next() {
                Some((event, Some(room))) => queue
                    .value
                    .events
                    .send(Box::new(Queued(event, room)))
                    .is_ok(),
                _ => false,
            });
            Ok(())
        })
    }

    async fn report_presence(&self, source: &mpsc::Sender<BusEvent>) {
        let mut changed = self.0.changed.subscribe();
        while changed
            .wait_for(|clusters| !clusters.is_empty())
            .await
            .is_ok()
        {
            for cluster in self.0.changed.send_replace(BTreeSet::new()) {
                let presence = Presence {
                    connected: self.0.queues.with(&cluster, |queues| !queues.is_empty()),
                    cluster: (*cluster).into(),
                };
                let message = presence.event(Stamp::now(), &cluster).into();
                let delivery = Delivery::new((*cluster).to_owned(), message, None);
                let _ = source.send(delivery.into()).await;
            }
        }
    }
}

impl Publish for Agents {
    fn publish(&self, outgoing: Outgoing, _: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        std::future::ready(self.send(outgoing)).boxed()
    }
}

impl Bus for Agents {
    /// A new source replaces the previous one, and its agents subscribe again.
    fn open(&self, _: Session) -> Connection {
        let (source, events) = mpsc::channel(RECEIVE_WINDOW);
        let _ = source.try_send(BusEvent::Subscribed);
        self.0.queues.clear();
        self.0.source.send_replace(Some(source.clone()));
        let agents = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = source.closed() => {}
                () = agents.report_presence(&source) => {}
            }
            agents.0.source.send_if_modified(|current| {
                let ended = current.take_if(|current| current.same_channel(&source));
                ended.inspect(|_| agents.0.queues.clear()).is_some()
            });
        });
        let publisher = Publisher::new(self.clone());
        Connection { publisher, events }
    }
}
