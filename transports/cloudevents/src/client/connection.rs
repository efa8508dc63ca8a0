//! The tasks that serve a connection: receiving, resyncing and sending.

use std::collections::{BTreeSet, VecDeque};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::stream::{FuturesOrdered, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use jiff::Timestamp;
use muster_api::ResourceId;
use muster_watchdog::{Task, working_on};
use muster_workqueue::Retry;
use rand::Rng;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{debug, warn};

use super::burst::Burst;
use super::error::{ResyncError, WriteError};
use super::metrics::{Meter, event_name};
use super::outbox::{Outbox, OutboxEntry};
use super::retries::{INITIAL_BACKOFF, MAX_BACKOFF, Parked, RetryQueue, backoff};
use super::side::{Encoded, Handled, Recipients, Side};
use super::{ClientOptions, ConnectionState};
use crate::bus::large_object::has_large_object;
use crate::bus::{Bus, BusEvent, Connection, Delivery, PublishError, Publisher};
use crate::{Action, Outgoing};

/// Resources sent within this window are resent after a reconnect. Brokers deliver immediately, and
/// clients reconnect within [`MAX_BACKOFF`].
const RESEND_WINDOW: Duration = Duration::from_secs(60);
/// Maximum number of sends remembered for resending.
const MAX_RECENT: usize = 10_000;
/// The number of finished sends that are handled before new ones start.
const MAX_BATCH: usize = 64;

/// No further message is handled while this many, or this many bytes, are being stored.
const MAX_STORING: usize = 64;
const MAX_STORING_BYTES: usize = 1 << 20;

/// When the first resync request is repeated if its answers may have been lost.
const REPEAT_AFTER: Duration = Duration::from_secs(2);
/// The room in a packet for a request's topic and attributes.
const ENVELOPE_BYTES: usize = 2048;

const STATUS_RESYNC_REQUEST: &str = "status.resync_request";

/// State shared by the tasks of a client.
pub(super) struct Core<S> {
    pub(super) side: S,
    pub(super) outbox: Outbox,
    pub(super) meter: Meter,
    options: ClientOptions,
    publisher: Mutex<Option<Publisher>>,
    state: watch::Sender<ConnectionState>,
    /// Counts resync triggers, including subscriptions.
    resync_triggers: watch::Sender<u64>,
    /// Whether the resync after a subscription has yet to choose its recipients.
    first_resync_due: watch::Sender<bool>,
    /// Counts subscriptions.
    sessions: watch::Sender<u64>,
    /// Counts received events that could not be stored.
    store_failures: watch::Sender<u64>,
    /// Times and UIDs of recent successful sends.
    recent: Mutex<VecDeque<(Instant, ResourceId)>>,
    /// The broker's size limit, once a resync request has exceeded it.
    max_packet_bytes: AtomicUsize,
}

/// A guard that keeps a client connected until it is dropped.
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
            resync_triggers: watch::Sender::new(0),
            first_resync_due: watch::Sender::new(false),
            sessions: watch::Sender::new(0),
            store_failures: watch::Sender::new(0),
            recent: Mutex::default(),
            max_packet_bytes: AtomicUsize::new(usize::MAX),
        })
    }

    pub(super) fn max_request_bytes(&self) -> usize {
        let limit = self.max_packet_bytes.load(Relaxed);
        limit.saturating_sub(ENVELOPE_BYTES).max(ENVELOPE_BYTES)
    }

    /// Makes later resync requests fit if this one was too large. Returns whether the limit is new.
    fn learn_limit(&self, error: &PublishError) -> bool {
        matches!(error, PublishError::TooLarge { limit, .. }
            if self.max_packet_bytes.fetch_min(*limit, Relaxed) > *limit)
    }

    pub(super) fn state(&self) -> watch::Receiver<ConnectionState> {
        self.state.subscribe()
    }

    /// Triggers a resync, now or after the next subscription.
    pub(super) fn request_resync(&self) {
        self.resync_triggers.send_modify(|count| *count += 1);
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
        // Create all receivers before spawning, so that no task misses the first subscription.
        let signals = Signals {
            resync_triggers: self.resync_triggers.subscribe(),
            store_failures: self.store_failures.subscribe(),
        };
        let sessions = self.sessions.subscribe();
        let task = Task::new("EventClient", self.meter.name());
        let tasks = vec![
            tokio::spawn(
                task.sibling()
                    .watch(self.clone().receive_loop(publisher, events)),
            ),
            tokio::spawn(task.sibling().watch(self.clone().resync_loop(signals))),
            tokio::spawn(task.sibling().watch(self.clone().peer_resync_loop())),
            tokio::spawn(task.sibling().watch(self.clone().send_loop(sessions))),
        ];
        Subscription { tasks }
    }

    async fn receive_loop(
        self: Arc<Self>,
        publisher: Publisher,
        mut events: mpsc::Receiver<BusEvent>,
    ) {
        let mut burst = Burst::default();
        // MQTT requires acknowledgements in the order of the messages.
        let (mut storing, mut storing_bytes) = (FuturesOrdered::new(), 0);
        // Completes when all status resync requests so far have been answered.
        let mut answered = None;
        loop {
            let has_room = storing.len() < MAX_STORING && storing_bytes < MAX_STORING_BYTES;
            let event = tokio::select! {
                biased;
                Some((delivery, bytes)) = storing.next() => {
                    drop::<Box<Delivery>>(delivery);
                    storing_bytes -= bytes;
                    continue;
                }
                event = events.recv(), if has_room => event,
                is_large = burst.ended() => {
                    if is_large {
                        self.request_resync();
                    }
                    continue;
                }
            };
            let Some(event) = event else { return };
            if !may_overtake_request(&event)
                && let Some(answered) = answered.take()
            {
                let _ = answered.await;
            }
            match event {
                BusEvent::Subscribed => {
                    self.side.connected(true);
                    self.resend_recent();
                    self.first_resync_due.send_replace(true);
                    self.set_publisher(Some(publisher.clone()));
                    self.state.send_replace(ConnectionState::Subscribed);
                    self.meter.connected(true);
                    self.sessions.send_modify(|count| *count += 1);
                    self.request_resync();
                }
                BusEvent::Message(delivery) if name_of(&delivery) == STATUS_RESYNC_REQUEST => {
                    let (done, next) = oneshot::channel();
                    let answer = self.clone().answer(delivery, answered.replace(next), done);
                    let (task, finished) = Box::pin(answer).remote_handle();
                    tokio::spawn(Task::new("EventClient", self.meter.name()).watch(task));
                    storing.push_back(finished.map(|delivery| (delivery, 0)).left_future());
                }
                BusEvent::Message(mut delivery) => {
                    let event = name_of(&delivery);
                    let bytes = delivery.message.payload.len();
                    // A dropped request needs no resync, because its sender will repeat it.
                    if !event.ends_with("resync_request") {
                        burst.add(bytes);
                    }
                    working_on(delivery.topic.as_str());
                    // Boxed, so that an idle client does not hold its memory.
                    let handled = Box::pin(self.side.handle(&mut delivery, &self.outbox)).await;
                    storing_bytes += bytes;
                    let finished = self.finish(delivery, event, handled);
                    storing.push_back(
                        finished
                            .map(move |delivery| (delivery, bytes))
                            .right_future(),
                    );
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

    /// Answers a status resync request once `previous` has completed, and then drops `done`. It runs
    /// in a task of its own, because comparing thousands of statuses would delay the specs behind it.
    async fn answer(
        self: Arc<Self>,
        mut delivery: Box<Delivery>,
        previous: Option<oneshot::Receiver<()>>,
        done: oneshot::Sender<()>,
    ) -> Box<Delivery> {
        if let Some(previous) = previous {
            let _ = previous.await;
        }
        working_on(delivery.topic.as_str());
        let handled = self.side.handle(&mut delivery, &self.outbox).await;
        drop(done);
        self.finish(delivery, STATUS_RESYNC_REQUEST, handled).await
    }

    /// Waits until a message is stored and records the result. Returns it for acknowledgement.
    async fn finish(
        &self,
        delivery: Box<Delivery>,
        event: &'static str,
        handled: Result<Handled, WriteError>,
    ) -> Box<Delivery> {
        let result = match handled {
            Ok(handled) => handled.finished().await,
            Err(error) => Err(error),
        };
        let label = result.as_ref().map_or("failed", |label| *label);
        self.meter.received(event, label);
        if let Err(error) = result {
            let topic = &delivery.topic;
            warn!(topic, %error, "failed to store an event, requesting a resync");
            self.store_failures.send_modify(|count| *count += 1);
        }
        delivery
    }

    /// Queues recently sent resources again. The broker may have crashed before delivering them, or
    /// the recipient may not have reconnected yet.
    fn resend_recent(&self) {
        let recent = std::mem::take(&mut *self.recent());
        for (sent_at, uid) in recent {
            if sent_at.elapsed() <= RESEND_WINDOW && !self.side.is_delivered(&uid) {
                self.outbox
                    .add(&uid, OutboxEntry::Change(Action::ResyncResponse));
            }
        }
    }

    fn recent(&self) -> MutexGuard<'_, VecDeque<(Instant, ResourceId)>> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remember(&self, uid: ResourceId, now: Instant) {
        let mut recent = self.recent();
        recent.push_back((now, uid));
        while recent.len() > MAX_RECENT
            || recent
                .front()
                .is_some_and(|(sent_at, _)| now - *sent_at > RESEND_WINDOW)
        {
            recent.pop_front();
        }
    }

    async fn resync_loop(self: Arc<Self>, signals: Signals) {
        let Signals {
            mut resync_triggers,
            mut store_failures,
        } = signals;
        let mut announced_session = 0;
        let (mut backoff, mut store_backoff) = (backoff(), backoff());
        let mut last_failure = Instant::now();
        let after = |pause: Duration| Instant::now() + pause;
        let periodically = || {
            self.options
                .resync_interval
                .map(|pause| after(jittered(pause)))
        };
        let (mut due, mut repeat_at) = (periodically(), None);
        loop {
            tokio::select! {
                changed = resync_triggers.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                Ok(()) = store_failures.changed() => {
                    if last_failure.elapsed() > 2 * MAX_BACKOFF {
                        store_backoff = self::backoff();
                    }
                    // Failures often come in batches, and one resync covers them all.
                    let soon = after(MAX_BACKOFF);
                    if due.is_none_or(|due| due > soon) {
                        due = Some(after(store_backoff.failed_without_jitter()));
                    }
                    last_failure = Instant::now();
                    continue;
                }
                () = sleep_until(due) => {}
                () = sleep_until(repeat_at) => {
                    repeat_at = None;
                    if !self.side.may_have_missed_answers() {
                        continue;
                    }
                }
            }
            resync_triggers.mark_unchanged();
            due = periodically();
            // Not connected. The next subscription triggers a resync.
            if self.publisher().is_none() {
                continue;
            }
            let session = *self.sessions.borrow();
            match Box::pin(self.resync_now(announced_session < session)).await {
                Ok(()) => {
                    if announced_session < session && self.side.may_have_missed_answers() {
                        repeat_at = Some(after(REPEAT_AFTER));
                    }
                    announced_session = session;
                    backoff = self::backoff();
                    self.set_refused(None);
                }
                Err(error) => {
                    let pause = backoff.failed_without_jitter();
                    warn!(%error, ?pause, "resync request failed, retrying");
                    due = Some(after(pause));
                    self.set_refused(Some(error.to_string()));
                }
            }
        }
    }

    /// Records whether the broker refused a resync request. Does nothing while disconnected.
    fn set_refused(&self, reason: Option<String>) {
        self.state
            .send_if_modified(|state| match (&*state, reason) {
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

    async fn resync_now(&self, announce: bool) -> Result<(), ResyncError> {
        let Some(publisher) = self.publisher() else {
            return Ok(());
        };
        if announce && let Some(online_presence) = self.side.online_presence() {
            // A broker without retained messages may refuse this, which only affects presence.
            if let Err(error) = publisher.publish_retained(online_presence).await
                && !error.is_connection_error()
            {
                warn!(%error, "failed to announce presence");
            }
        }
        // The broker has delivered the retained presence of peers by now. One request each is enough.
        let new_peers = &self.outbox.take_resync_peers();
        self.first_resync_due.send_replace(false);
        if !new_peers.is_empty() {
            self.repeat_presence(&publisher).await;
        }
        let (all, max_bytes) = (true, self.max_request_bytes());
        let requests = self.side.requests(Recipients {
            new_peers,
            all,
            max_bytes,
        })?;
        let mut result = Ok(());
        for request in requests {
            match publisher.publish(request).await {
                Ok(()) => {}
                // The next subscription triggers a resync.
                Err(error) if error.is_connection_error() => return Ok(()),
                // Continue with the other clusters.
                Err(error) => {
                    self.learn_limit(&error);
                    result = Err(ResyncError::Publish(error));
                }
            }
        }
        if result.is_ok() {
            self.meter.resync();
        }
        result
    }

    /// Sends resync requests to peers that have just connected. After a broker restart, the request
    /// of the side that reconnects first reaches no one, and earlier messages are lost.
    async fn peer_resync_loop(self: Arc<Self>) {
        let mut first_resync_due = self.first_resync_due.subscribe();
        loop {
            self.outbox.has_resync_peers().await;
            // The sender is part of `self`.
            let _ = first_resync_due.wait_for(|due| !due).await;
            let peers = self.outbox.take_resync_peers();
            // The next subscription resyncs with all peers.
            if let Some(publisher) = self.publisher().filter(|_| !peers.is_empty()) {
                Box::pin(self.resync_peers(&publisher, &peers)).await;
            }
        }
    }

    /// Announces this client to new peers, because not all brokers retain messages.
    async fn repeat_presence(&self, publisher: &Publisher) {
        if let Some(online_presence) = self.side.online_presence()
            && let Err(error) = publisher.publish_retained(online_presence).await
        {
            debug!(%error, "failed to announce presence");
        }
    }

    async fn resync_peers(&self, publisher: &Publisher, new_peers: &BTreeSet<String>) {
        if S::GREETS_PEERS {
            self.repeat_presence(publisher).await;
        }
        let (all, max_bytes) = (false, self.max_request_bytes());
        let requests = match self.side.requests(Recipients {
            new_peers,
            all,
            max_bytes,
        }) {
            Ok(requests) => requests,
            Err(error) => return warn!(%error, "failed to build resync requests"),
        };
        for request in requests {
            if let Err(error) = publisher.publish(request).await {
                debug!(%error, "failed to send a resync request");
                if self.learn_limit(&error) {
                    self.request_resync();
                }
                // The next subscription triggers a resync.
                if error.is_connection_error() {
                    return;
                }
            }
        }
        self.meter.resync();
    }

    async fn send_loop(self: Arc<Self>, mut sessions: watch::Receiver<u64>) {
        let mut in_flight = FuturesUnordered::new();
        let mut refused = RetryQueue::default();
        let mut parked = Parked::default();
        let mut session = *sessions.borrow_and_update();
        // Sending pauses after a connection error, since the driver may not have reported the loss
        // yet.
        let mut paused_until = None;
        loop {
            let publisher = self.publisher().filter(|_| paused_until.is_none());
            let has_capacity = in_flight.len() < self.options.max_in_flight;
            if let Some(publisher) = publisher.clone().filter(|_| has_capacity)
                && let Some((uid, entry)) = self.outbox.pop()
            {
                // A change gets a fresh attempt. A resync would only repeat the refused message.
                if entry != OutboxEntry::Change(Action::ResyncResponse) {
                    parked.remove(&uid);
                }
                let refusal = parked.refusal(&uid);
                // Boxed, because an empty `FuturesUnordered` keeps room for one.
                let sending = Box::pin(self.send(publisher, uid, entry, refusal));
                in_flight.push(async move { (session, sending.await) });
                continue;
            }
            self.meter.waiting(self.outbox.len());
            // Acknowledgements come in batches.
            let mut batches = in_flight.by_ref().ready_chunks(MAX_BATCH);
            let mut finished = Vec::new();
            tokio::select! {
                biased;
                Some(outcomes) = batches.next() => finished = outcomes,
                Some((uid, entry)) = refused.next() => self.outbox.failed(&uid, entry),
                () = sleep_until(parked.next) => {
                    for (uid, entry) in parked.take_due() {
                        self.outbox.add(&uid, entry);
                    }
                }
                () = sleep_until(self.outbox.next_timeout()) => self.outbox.release_overdue(),
                () = sleep_until(paused_until) => paused_until = None,
                // Wake up even if nothing can be sent, to keep the gauge current.
                () = self.outbox.notified() => {}
                changed = sessions.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    session = *sessions.borrow_and_update();
                    paused_until = None;
                }
            }
            let has_freed_slots = !finished.is_empty();
            for (sent_in, result) in finished {
                match result {
                    SendOutcome::Done(uid) => {
                        refused.reset(&uid);
                        self.outbox.done(&uid);
                    }
                    SendOutcome::Unsendable(uid, entry, reason) => {
                        refused.reset(&uid);
                        parked.add(&uid, entry, reason);
                        // Follow up with the reduced message, if there is one.
                        self.outbox
                            .failed(&uid, OutboxEntry::Change(Action::ResyncResponse));
                    }
                    SendOutcome::NotConnected(uid, entry) => {
                        self.outbox.failed(&uid, entry);
                        // A failure on an earlier connection must not pause the current one.
                        if sent_in == session {
                            paused_until.get_or_insert_with(|| Instant::now() + INITIAL_BACKOFF);
                        }
                    }
                    SendOutcome::Refused(uid, entry) => {
                        self.outbox.delayed(&uid);
                        refused.add(uid, entry);
                    }
                }
            }
            if has_freed_slots && !in_flight.is_empty() {
                // Let the driver write the messages that have waited for these slots. Otherwise
                // the broker is idle while this task encodes the next ones.
                tokio::task::yield_now().await;
            }
        }
    }

    async fn send(
        &self,
        publisher: Publisher,
        uid: ResourceId,
        entry: OutboxEntry,
        refusal: Option<String>,
    ) -> SendOutcome {
        working_on(uid.as_str());
        let encoded = self.side.encode(&uid, &entry, refusal.as_deref()).await;
        let (outgoing, event, resource) = match encoded {
            Encoded::Message(outgoing, event, resource) => (outgoing, event, resource),
            Encoded::Nothing => return SendOutcome::Done(uid),
            Encoded::Unsendable(error) => {
                warn!(
                    uid = uid.as_str(),
                    error, "failed to send resource, not retrying until it changes"
                );
                self.meter.sent("other", "unsendable");
                self.side.unsendable(&uid, &error).await;
                return SendOutcome::Done(uid);
            }
            Encoded::Unavailable(error) => {
                warn!(
                    uid = uid.as_str(),
                    error, "failed to send resource, retrying"
                );
                return SendOutcome::Refused(uid, entry);
            }
        };
        let is_large = has_large_object(&outgoing.message);
        match publisher.publish(outgoing).await {
            Ok(()) => {
                self.meter.sent(event, "sent");
                if let Some(resource) = resource {
                    self.remember(uid.clone(), Instant::now());
                    self.side.on_sent(&resource, &self.outbox).await;
                }
                SendOutcome::Done(uid)
            }
            Err(error) => {
                self.meter.sent(event, error.reason());
                if error.retry() == Retry::Never {
                    warn!(uid = uid.as_str(), %error, "failed to send resource, not retrying until it changes");
                    if refusal.is_some() {
                        // Even the reduced message was refused. The resource stays parked.
                        return SendOutcome::Done(uid);
                    }
                    let reason = error.to_string();
                    self.side.unsendable(&uid, &reason).await;
                    if is_large && matches!(error, PublishError::Malformed { .. }) {
                        // It has not left this process. A newer agent may ask for it at any time.
                        return SendOutcome::Done(uid);
                    }
                    return SendOutcome::Unsendable(uid, entry, reason);
                }
                if error.is_connection_error() {
                    debug!(uid = uid.as_str(), %error, "failed to send resource, retrying");
                    return SendOutcome::NotConnected(uid, entry);
                }
                // A slow recipient would fill the log.
                if error != PublishError::Busy {
                    warn!(uid = uid.as_str(), %error, "failed to send resource, retrying");
                }
                SendOutcome::Refused(uid, entry)
            }
        }
    }
}

fn name_of(delivery: &Delivery) -> &'static str {
    delivery.message.kind().map_or("other", event_name)
}

/// Returns whether the receive loop can take an event while an earlier status resync request is being
/// answered. Presence and connection changes cannot, because a request also shows that its source is
/// online.
fn may_overtake_request(event: &BusEvent) -> bool {
    let BusEvent::Message(delivery) = event else {
        return false;
    };
    let name = name_of(delivery);
    name.starts_with("spec.") || name == STATUS_RESYNC_REQUEST
}

/// The triggers of a resync.
struct Signals {
    resync_triggers: watch::Receiver<u64>,
    store_failures: watch::Receiver<u64>,
}

/// The outcome of sending an outbox entry.
enum SendOutcome {
    /// The entry was sent or discarded.
    Done(ResourceId),
    /// The broker permanently refused the message, for the given reason.
    Unsendable(ResourceId, OutboxEntry, String),
    /// The connection failed.
    NotConnected(ResourceId, OutboxEntry),
    /// The send failed temporarily for another reason.
    Refused(ResourceId, OutboxEntry),
}

/// Adds ±10% jitter.
fn jittered(interval: Duration) -> Duration {
    interval.mul_f64(rand::rng().random_range(0.9..1.1))
}

async fn sleep_until(due: Option<Instant>) {
    match due {
        // Boxed, because most timers of an idle client are not set.
        Some(due) => Box::pin(tokio::time::sleep_until(due)).await,
        None => std::future::pending().await,
    }
}
