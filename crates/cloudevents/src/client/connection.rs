//! The tasks that serve a connection: receiving, resyncing and sending.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use jiff::Timestamp;
use muster_watchdog::{Task, working_on};
use muster_workqueue::Retry;
use rand::Rng;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::burst::Burst;
use super::error::ResyncError;
use super::metrics::{Meter, event_name};
use super::outbox::{Outbox, OutboxEntry};
use super::retries::{FIRST_PAUSE, LONGEST_PAUSE, Parked, Refused, pauses};
use super::side::{Encoded, Side};
use super::{ClientOptions, ConnectionState};
use crate::bus::{Bus, BusEvent, Connection, PublishError, Publisher};
use crate::{Action, Outgoing};

/// How long what has arrived at the broker is said again when the connection ends: brokers deliver
/// at once, and clients come back within [`LONGEST_PAUSE`].
const RECENT: Duration = Duration::from_secs(60);
/// Most resources that are remembered for that.
const MOST_RECENT: usize = 10_000;

/// What the tasks of a client share.
pub(super) struct Core<S> {
    pub(super) side: S,
    pub(super) outbox: Outbox,
    pub(super) meter: Meter,
    options: ClientOptions,
    publisher: Mutex<Option<Publisher>>,
    state: watch::Sender<ConnectionState>,
    /// Counts subscriptions, and wishes for a resync.
    asked: watch::Sender<u64>,
    /// Counts subscriptions.
    sessions: watch::Sender<u64>,
    /// Counts what came and could not be kept.
    not_taken: watch::Sender<u64>,
    /// What has arrived at the broker of late, and when.
    recent: Mutex<VecDeque<(Instant, String)>>,
}

/// A client on a bus, until this is dropped.
#[derive(Debug)]
#[must_use = "the client leaves the bus when this is dropped"]
pub struct Subscription {
    tasks: Vec<JoinHandle<()>>,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

impl<S: Side> Core<S> {
    pub(super) fn new(side: S, options: ClientOptions, meter: Meter) -> Arc<Self> {
        Arc::new(Self {
            side,
            outbox: Outbox::default(),
            meter,
            options,
            publisher: Mutex::new(None),
            state: watch::Sender::new(ConnectionState::Connecting),
            asked: watch::Sender::new(0),
            sessions: watch::Sender::new(0),
            not_taken: watch::Sender::new(0),
            recent: Mutex::default(),
        })
    }

    pub(super) fn state(&self) -> watch::Receiver<ConnectionState> {
        self.state.subscribe()
    }

    /// Asks for what may have been missed, now or after the next subscription.
    pub(super) fn ask(&self) {
        self.asked.send_modify(|times| *times += 1);
    }

    pub(super) async fn publish(&self, outgoing: Outgoing) -> Result<(), PublishError> {
        let publisher = self.publisher();
        publisher
            .ok_or(PublishError::NotConnected)?
            .publish(outgoing)
            .await
    }

    fn publisher(&self) -> Option<Publisher> {
        self.publisher
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn set_publisher(&self, publisher: Option<Publisher>) {
        *self
            .publisher
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = publisher;
    }

    pub(super) fn subscribe(self: &Arc<Self>, bus: &dyn Bus) -> Subscription {
        let Connection { publisher, events } = bus.open(self.side.session());
        // All look before anything happens, so that none misses the first subscription.
        let signals = Signals {
            asked: self.asked.subscribe(),
            not_taken: self.not_taken.subscribe(),
        };
        let sessions = self.sessions.subscribe();
        let task = Task::new("EventClient", self.meter.name());
        let tasks = vec![
            tokio::spawn(task.sibling().watch(self.clone().listen(publisher, events))),
            tokio::spawn(task.sibling().watch(self.clone().keep_asking(signals))),
            tokio::spawn(task.sibling().watch(self.clone().keep_asking_back())),
            tokio::spawn(task.sibling().watch(self.clone().keep_sending(sessions))),
        ];
        Subscription { tasks }
    }

    async fn listen(self: Arc<Self>, publisher: Publisher, mut events: mpsc::Receiver<BusEvent>) {
        let mut burst = Burst::default();
        loop {
            let event = tokio::select! {
                event = events.recv() => event,
                () = at(burst.over_at()) => {
                    if burst.end() {
                        self.ask();
                    }
                    continue;
                }
            };
            let Some(event) = event else { return };
            match event {
                BusEvent::Subscribed => {
                    self.side.connected(true);
                    self.say_again();
                    self.set_publisher(Some(publisher.clone()));
                    self.state.send_replace(ConnectionState::Subscribed);
                    self.meter.connected(true);
                    self.sessions.send_modify(|times| *times += 1);
                    self.ask();
                }
                BusEvent::Message(mut delivery) => {
                    let event = delivery.message.kind().map_or("other", event_name);
                    // A request that did not come is no reason to ask: who sent it asks again.
                    if !event.ends_with("resync_request") {
                        burst.add(delivery.message.payload.len());
                    }
                    working_on(delivery.topic.as_str());
                    let result = self.side.take(&mut delivery, &self.outbox).await;
                    let word = result.as_ref().map_or("failed", |word| *word);
                    self.meter.received(event, word);
                    if let Err(error) = result {
                        let topic = &delivery.topic;
                        warn!(topic, %error, "failed to store an event, requesting a resync");
                        self.not_taken.send_modify(|times| *times += 1);
                    }
                }
                BusEvent::Lost { reason, .. } => {
                    self.side.connected(false);
                    self.set_publisher(None);
                    self.meter.connected(false);
                    self.state.send_modify(|state| {
                        let since = match state {
                            ConnectionState::Lost { since, .. } => *since,
                            _ => Timestamp::now(),
                        };
                        *state = ConnectionState::Lost { reason, since };
                    });
                }
            }
        }
    }

    /// A broker that has a message may die before anybody else has it, and whoever it is for may not
    /// have been back yet: what arrived shortly before a connection ended is said again on the next.
    fn say_again(&self) {
        let recent = std::mem::take(&mut *self.recent());
        for (at, uid) in recent {
            if at.elapsed() <= RECENT {
                self.outbox
                    .add(&uid, OutboxEntry::Change(Action::ResyncResponse));
            }
        }
    }

    fn recent(&self) -> MutexGuard<'_, VecDeque<(Instant, String)>> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remember(&self, uid: &str) {
        let mut recent = self.recent();
        recent.push_back((Instant::now(), uid.to_owned()));
        while recent.len() > MOST_RECENT
            || recent.front().is_some_and(|(at, _)| at.elapsed() > RECENT)
        {
            recent.pop_front();
        }
    }

    async fn keep_asking(self: Arc<Self>, signals: Signals) {
        let Signals {
            mut asked,
            mut not_taken,
        } = signals;
        let mut greeted = 0;
        let (mut pauses, mut store_pauses) = (pauses(), pauses());
        let mut last_failure = Instant::now();
        let after = |pause: Duration| Instant::now() + pause;
        let periodically = || {
            self.options
                .resync_interval
                .map(|pause| after(jittered(pause)))
        };
        let mut due = periodically();
        loop {
            tokio::select! {
                changed = asked.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                Ok(()) = not_taken.changed() => {
                    if last_failure.elapsed() > 2 * LONGEST_PAUSE {
                        store_pauses = self::pauses();
                    }
                    // Many may fail at a time: they are asked for together.
                    let soon = after(LONGEST_PAUSE);
                    if due.is_none_or(|due| due > soon) {
                        due = Some(after(store_pauses.failed_without_jitter()));
                    }
                    last_failure = Instant::now();
                    continue;
                }
                () = at(due) => {}
            }
            asked.mark_unchanged();
            due = periodically();
            // Without a connection there is nobody to ask; the next subscription asks.
            if self.publisher().is_none() {
                continue;
            }
            let session = *self.sessions.borrow();
            match self.ask_now(greeted < session).await {
                Ok(()) => {
                    greeted = session;
                    pauses = self::pauses();
                    self.refused(None);
                }
                Err(error) => {
                    let pause = pauses.failed_without_jitter();
                    warn!(%error, ?pause, "resync request failed, retrying");
                    due = Some(after(pause));
                    self.refused(Some(error.to_string()));
                }
            }
        }
    }

    /// Whether the broker lets this client ask, as far as it is connected.
    fn refused(&self, why: Option<String>) {
        self.state.send_if_modified(|state| match (&*state, why) {
            (ConnectionState::Subscribed, Some(reason)) => {
                let since = Timestamp::now();
                *state = ConnectionState::Refused { reason, since };
                true
            }
            (ConnectionState::Refused { .. }, None) => {
                *state = ConnectionState::Subscribed;
                true
            }
            _ => false,
        });
    }

    async fn ask_now(&self, greet: bool) -> Result<(), ResyncError> {
        let Some(publisher) = self.publisher() else {
            return Ok(());
        };
        if greet && let Some(greeting) = self.side.greeting() {
            // A broker that keeps nothing refuses it; that costs only what it would have told.
            if let Err(error) = publisher.publish_retained(greeting).await
                && !error.is_of_connection()
            {
                warn!(%error, "failed to announce presence");
            }
        }
        let requests = self.side.requests(None).await?;
        let mut result = Ok(());
        for request in requests {
            match publisher.publish(request).await {
                Ok(()) => {}
                // The next subscription asks.
                Err(error) if error.is_of_connection() => return Ok(()),
                // One cluster that cannot be asked is no reason not to ask the others.
                Err(error) => result = Err(ResyncError::Publish(error)),
            }
        }
        if result.is_ok() {
            self.meter.resync();
        }
        result
    }

    /// Asks those who have just come. Neither side is there when the other asks, if both come back
    /// after their broker: whoever comes first asks nobody, and what was sent before is gone.
    async fn keep_asking_back(self: Arc<Self>) {
        loop {
            let names = self.outbox.take_resync_peers().await;
            // The next subscription asks all.
            let Some(publisher) = self.publisher() else {
                continue;
            };
            // They may not have heard that this side is there, either: not all brokers keep that.
            if let Some(greeting) = self.side.greeting()
                && let Err(error) = publisher.publish_retained(greeting).await
            {
                debug!(%error, "failed to announce presence");
            }
            let requests = match self.side.requests(Some(&names)).await {
                Ok(requests) => requests,
                Err(error) => {
                    warn!(%error, "failed to build resync requests");
                    continue;
                }
            };
            for request in requests {
                if let Err(error) = publisher.publish(request).await {
                    debug!(%error, "failed to send a resync request");
                }
            }
            self.meter.resync();
        }
    }

    async fn keep_sending(self: Arc<Self>, mut sessions: watch::Receiver<u64>) {
        let mut on_their_way = FuturesUnordered::new();
        let mut refused = Refused::default();
        let mut parked = Parked::default();
        let mut session = *sessions.borrow_and_update();
        // Nothing gets through until then; the connection may not have been told as lost yet.
        let mut no_use_until = None;
        loop {
            self.meter.waiting(self.outbox.len());
            let publisher = self.publisher().filter(|_| no_use_until.is_none());
            let room = on_their_way.len() < self.options.most_in_flight;
            if let Some(publisher) = publisher.clone().filter(|_| room)
                && let Some((uid, entry)) = self.outbox.pop()
            {
                // A change gets a fresh attempt. A resync would only repeat the refused message.
                if entry != OutboxEntry::Change(Action::ResyncResponse) {
                    parked.remove(&uid);
                }
                let refusal = parked.refusal(&uid);
                let sending = self.send(publisher, uid, entry, refusal);
                on_their_way.push(async move { (session, sending.await) });
                continue;
            }
            tokio::select! {
                Some((of, result)) = on_their_way.next() => match result {
                    Sending::Arrived(uid) => {
                        refused.arrived(&uid);
                        self.outbox.done(&uid);
                    }
                    Sending::Never(uid, entry, why) => {
                        refused.arrived(&uid);
                        parked.add(&uid, entry, why);
                        // Follow up with the reduced message, if there is one.
                        self.outbox.failed(&uid, OutboxEntry::Change(Action::ResyncResponse));
                    }
                    Sending::NotConnected(uid, entry) => {
                        self.outbox.failed(&uid, entry);
                        // A later connection has nothing to do with it.
                        if of == session {
                            no_use_until.get_or_insert_with(|| Instant::now() + FIRST_PAUSE);
                        }
                    }
                    Sending::Refused(uid, entry) => refused.add(uid, entry),
                },
                Some((uid, entry)) = refused.next() => self.outbox.failed(&uid, entry),
                () = at(parked.next) => {
                    for (uid, entry) in parked.take_due() {
                        self.outbox.add(&uid, entry);
                    }
                }
                () = at(no_use_until) => no_use_until = None,
                // Wake up even if nothing can be sent, to keep the gauge current.
                () = self.outbox.more() => {}
                changed = sessions.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    session = *sessions.borrow_and_update();
                    no_use_until = None;
                }
            }
        }
    }

    async fn send(
        &self,
        publisher: Publisher,
        uid: String,
        entry: OutboxEntry,
        refusal: Option<String>,
    ) -> Sending {
        working_on(uid.as_str());
        let encoded = self.side.encode(&uid, &entry, refusal.as_deref()).await;
        let (outgoing, event, resource) = match encoded {
            Encoded::Message(outgoing, event, resource) => (outgoing, event, resource),
            Encoded::Nothing => return Sending::Arrived(uid),
            Encoded::Never(error) => {
                warn!(
                    uid,
                    error, "failed to send resource, not retrying until it changes"
                );
                self.meter.sent("other", "unsendable");
                self.side.unsendable(&uid, &error).await;
                return Sending::Arrived(uid);
            }
            Encoded::NotNow(error) => {
                warn!(uid, error, "failed to send resource, retrying");
                return Sending::Refused(uid, entry);
            }
        };
        match publisher.publish(outgoing).await {
            Ok(()) => {
                self.meter.sent(event, "sent");
                if let Some(resource) = resource {
                    self.remember(&uid);
                    self.side.arrived(&resource, &self.outbox).await;
                }
                Sending::Arrived(uid)
            }
            Err(error) => {
                self.meter.sent(event, error.reason());
                if error.retry() == Retry::Never {
                    warn!(uid, %error, "failed to send resource, not retrying until it changes");
                    if refusal.is_some() {
                        // Even the reduced message was refused. The resource stays parked.
                        return Sending::Arrived(uid);
                    }
                    let why = error.to_string();
                    self.side.unsendable(&uid, &why).await;
                    return Sending::Never(uid, entry, why);
                }
                if error.is_of_connection() {
                    debug!(uid, %error, "failed to send resource, retrying");
                    return Sending::NotConnected(uid, entry);
                }
                warn!(uid, %error, "failed to send resource, retrying");
                Sending::Refused(uid, entry)
            }
        }
    }
}

/// When to ask for what may have been missed.
struct Signals {
    asked: watch::Receiver<u64>,
    not_taken: watch::Receiver<u64>,
}

/// What became of what was to be said of a resource.
enum Sending {
    /// The broker has it, or never will.
    Arrived(String),
    /// The broker never will have it as it is, for this reason.
    Never(String, OutboxEntry, String),
    /// Its connection is gone, or soon will be said to be.
    NotConnected(String, OutboxEntry),
    /// It cannot be sent now, whatever the connection.
    Refused(String, OutboxEntry),
}

/// A tenth more or less.
fn jittered(interval: Duration) -> Duration {
    interval.mul_f64(rand::rng().random_range(0.9..1.1))
}

async fn at(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}
