//! The state machine of a source.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, StreamExt};
use jiff::Timestamp;
use kube::runtime::watcher::Event;
use muster_api::work::RawManifestWork;
use muster_api::{ClusterName, ResourceId, SourceId};
use muster_cloudevents::bus::Bus;
use muster_cloudevents::client::{ClientOptions, SourceClient, Subscription};
use muster_cloudevents::presence::Presence;
use muster_cloudevents::work::{Form, WorkCodec};
use muster_cloudevents::{Dialect, Source};
use muster_kubeclient::with_outlines;
use muster_watchdog::Task;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::in_transit::InTransit;
use super::index::{Change, SourceIndex};
use super::message::SourceMessage;
use super::shared_specs::SharedSpecs;
use super::store::HubWorks;
use super::summary::WorkSummary;
use super::trust::Trust;
use super::write_queue::WriteQueue;
use crate::events::mailbox::Mailbox;
use crate::events::{EventLink, EventsError};

/// How long after its start a source waits for an agent to show itself. OCM's agents do not, and
/// behind a broker they do not notice that the source has restarted.
const PRESENCE_TIMEOUT: Duration = Duration::from_secs(120);

/// How long a status that someone else has written stays. It may be a late echo of this source's write.
const OVERWRITTEN_TIMEOUT: Duration = Duration::from_secs(10);

/// The works whose statuses seem overwritten, by cluster, each with the digest of that status.
type Overwritten = Mutex<BTreeMap<ClusterName, BTreeMap<ResourceId, u64>>>;

/// The configuration of the source side.
#[derive(Debug, Clone)]
pub struct SourceEvents {
    /// The source id of the hub.
    pub source: SourceId,
    /// The topic scheme.
    pub dialect: Dialect,
    /// The payload format.
    pub form: Form,
    /// Clusters that use another driver.
    pub others: std::collections::BTreeSet<String>,
    /// Client options.
    pub options: ClientOptions,
}

impl SourceEvents {
    /// Returns the configuration with the dialect's usual payload and the default options.
    pub fn new(source: SourceId, dialect: Dialect) -> Self {
        Self {
            source,
            form: match dialect {
                Dialect::SdkGo(_) => Form::Bundles,
                Dialect::Enhancement => Form::Bundle,
            },
            dialect,
            others: std::collections::BTreeSet::new(),
            options: ClientOptions::default(),
        }
    }
}

/// Whether the agent of a cluster is connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AgentPresence {
    /// True while the agent is online.
    pub connected: bool,
    /// When the hub saw the last transition.
    pub since: Timestamp,
}

/// Owns the source side of a bus: the index of works, the pending writes and the connection.
///
/// Without an actor, call [`load`](Self::load), [`join`](Self::join) and [`run`](Self::run).
pub struct SourceSession {
    index: watch::Sender<SourceIndex>,
    presence: watch::Sender<BTreeMap<ClusterName, AgentPresence>>,
    writes: WriteQueue,
    overwritten: Arc<Overwritten>,
    receiver: mpsc::Receiver<SourceMessage>,
    store: Arc<HubWorks>,
    client: SourceClient<WorkCodec, HubWorks>,
    subscription: Option<Subscription>,
    tasks: JoinSet<()>,
    workers: Handle,
}

impl fmt::Debug for SourceSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SourceSession")
            .field("works", &self.works())
            .finish_non_exhaustive()
    }
}

impl SourceSession {
    /// Creates a source for the works behind `hub`, on the current runtime. A work that an agent has
    /// and the hub does not is never deleted by this source.
    ///
    /// # Errors
    ///
    /// Fails if the source id does not fit the topics.
    pub fn new(events: SourceEvents, hub: kube::Client) -> Result<Self, EventsError> {
        Self::guarded(
            events,
            hub,
            Duration::MAX,
            watch::Sender::new(Trust::Trusted),
        )
    }

    /// Like [`Self::new`], with a grace period for such works, and for a store that may be the wrong one.
    ///
    /// # Errors
    ///
    /// Fails if the source id does not fit the topics.
    pub fn guarded(
        events: SourceEvents,
        hub: kube::Client,
        orphan_grace: Duration,
        trust: watch::Sender<Trust>,
    ) -> Result<Self, EventsError> {
        let codec = WorkCodec(events.form);
        let source = Source::new(events.source, events.dialect, codec)?;
        let index = watch::Sender::default();
        let (session, receiver) = Mailbox::new();
        let workers = Handle::current();
        let store = Arc::new(HubWorks {
            outlines: with_outlines(&hub),
            client: hub,
            specs: SharedSpecs::default(),
            codec,
            others: events.others,
            index: index.subscribe(),
            orphan_grace,
            trust,
            diverged: Mutex::default(),
            in_transit: InTransit::default(),
            session,
        });
        Ok(Self {
            index,
            presence: watch::Sender::default(),
            writes: WriteQueue::default(),
            overwritten: Arc::default(),
            receiver,
            client: SourceClient::new(source, Arc::clone(&store), events.options),
            store,
            subscription: None,
            tasks: JoinSet::new(),
            workers,
        })
    }

    /// Returns the handle for worker tasks.
    pub fn store(&self) -> Arc<HubWorks> {
        Arc::clone(&self.store)
    }

    /// Returns the number of indexed works.
    pub fn works(&self) -> usize {
        self.index.borrow().len()
    }

    /// Returns the number of works with an unfinished write to the hub API.
    pub fn pending_writes(&self) -> usize {
        self.writes.len()
    }

    /// Follows which agents are connected.
    pub fn agents(&self) -> watch::Receiver<BTreeMap<ClusterName, AgentPresence>> {
        self.presence.subscribe()
    }

    /// Indexes the events of a watch on the hub's works until the first list is complete.
    pub async fn load(&mut self, watch: &mut (impl Stream<Item = Event<RawManifestWork>> + Unpin)) {
        while let Some(event) = watch.next().await {
            if let Some(message) = self.store.summarize(event) {
                self.handle(message);
            }
            if self.index.borrow().is_complete() {
                return;
            }
        }
    }

    /// Connects to a bus. Call it once, after the works have been listed.
    pub fn join(&mut self, bus: &dyn Bus) -> EventLink {
        let workers = self.workers.clone();
        let _guard = workers.enter();
        self.subscription = Some(self.client.subscribe(bus));
        self.refresh_silent_clusters();
        let client = self.client.clone();
        EventLink::new(self.client.state(), move || client.waiting())
    }

    /// Later sends their works to the clusters from which no resync request can be expected.
    fn refresh_silent_clusters(&mut self) {
        let (client, index, agents) = (self.client.clone(), self.index.subscribe(), self.agents());
        self.tasks.spawn(async move {
            tokio::time::sleep(PRESENCE_TIMEOUT).await;
            // The session locks them in this order.
            let (index, agents) = (index.borrow(), agents.borrow());
            for (uid, cluster) in index.presumed() {
                if !agents.contains_key(cluster) {
                    client.refresh(uid);
                }
            }
        });
    }

    /// Later asks a work's agent for its statuses, unless the work has another status by then.
    fn restore_status(&mut self, work: &WorkSummary) {
        let cluster = ClusterName::from(&*work.cluster);
        let mut all = self
            .overwritten
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let is_scheduled = all.contains_key(&cluster);
        let own = all.entry(cluster.clone()).or_default();
        own.insert(work.uid.clone(), work.status_digest);
        drop(all);
        if is_scheduled {
            return;
        }
        let (client, index) = (self.client.clone(), self.index.subscribe());
        let all = Arc::clone(&self.overwritten);
        let restore = async move {
            tokio::time::sleep(OVERWRITTEN_TIMEOUT).await;
            let own = all
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .remove(&cluster);
            let mut works = own.iter().flatten();
            if works.any(|(uid, digest)| index.borrow().still_has(uid, *digest)) {
                // The next connection starts with a resync too.
                let _ = client.resync(&cluster).await;
            }
        };
        self.tasks.spawn_on(restore, &self.workers);
    }

    /// Drives the session until the future is dropped.
    pub async fn run(mut self, watch: impl Stream<Item = Event<RawManifestWork>> + Unpin) {
        let mut watch = watch.fuse();
        loop {
            let message = tokio::select! {
                Some(event) = watch.next() => self.store.summarize(event),
                message = self.receiver.recv() => message,
            };
            if let Some(message) = message {
                self.handle(message);
            }
        }
    }

    /// Polls for the next message from the session's tasks. Pass it to [`handle`](Self::handle).
    pub fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Option<SourceMessage>> {
        self.receiver.poll_recv(cx)
    }

    /// Leaves the bus and cancels the session's tasks.
    pub fn disconnect(&mut self) {
        self.subscription = None;
        self.tasks.abort_all();
    }

    /// Applies a message and starts the writes that are due.
    pub fn handle(&mut self, message: SourceMessage) {
        // Unless a worker has done it, hash before the index is locked.
        if message.needs_preparation() {
            message.prepare();
        }
        self.index
            .clone()
            .send_modify(|index| self.apply(index, message));
        self.start_writes();
    }

    fn apply(&mut self, index: &mut SourceIndex, message: SourceMessage) {
        match message {
            SourceMessage::ListStarted => index.start_list(),
            SourceMessage::ListFinished => {
                for work in index.finish_list() {
                    if work.deleting {
                        self.client.changed(&work.uid);
                    } else {
                        self.client.vanished(&work.cluster, &work.uid);
                    }
                }
            }
            SourceMessage::WorkObserved(work) => {
                self.store.judge_new_store(|| Trust::Trusted);
                if index.is_overwritten(&work) {
                    self.restore_status(&work);
                }
                self.publish(&work.uid, index.observe(&work));
            }
            SourceMessage::WorkRemoved(uid) => self.publish(&uid, index.mark_removed(&uid)),
            SourceMessage::SpecSent {
                uid,
                deleting,
                reply,
            } => {
                let _ = reply.send(index.record_sent(&uid));
                if deleting {
                    index.end_unreported(&uid, |cluster| self.is_connected(cluster));
                    self.queue_write(index, uid);
                }
            }
            SourceMessage::SpecRejected { uid, reason } => {
                index.record_unsendable(&uid, &reason);
                self.queue_write(index, uid);
            }
            SourceMessage::StatusReceived {
                uid,
                version,
                status,
                hash,
                sequence_id,
            } => {
                // Readers of the index wait until this message has been applied.
                if let Some(id) = &sequence_id {
                    self.store.in_transit.arrived(&uid, id);
                }
                index.record_status(&uid, version, status, &hash, sequence_id);
                self.queue_write(index, uid);
            }
            SourceMessage::DeletionReceived { uid, reply } => {
                let _ = reply.send(index.record_deletion(&uid));
                self.queue_write(index, uid);
            }
            SourceMessage::ResyncRequested { cluster, reply } => {
                let _ = reply.send(index.record_request(&cluster));
            }
            SourceMessage::PresenceReceived(presence) => {
                if !presence.connected && self.is_connected(&presence.cluster) == Some(true) {
                    index.record_departure(&presence.cluster);
                }
                self.record_presence(presence);
            }
            SourceMessage::WriteFinished { patch, stored } => {
                self.writes.finish(&patch.uid);
                index.record_write(&patch, stored);
                self.queue_write(index, patch.uid);
            }
            SourceMessage::WriteFailed(uid) => self.writes.fail(uid),
            SourceMessage::RetryDue { uid, failures } => self.writes.retry(uid, failures),
        }
    }

    fn publish(&self, uid: &str, change: Change) {
        match change {
            Change::Created => self.client.created(uid),
            Change::Changed => self.client.changed(uid),
            // It may have changed while the hub was down.
            Change::Listed => self.client.refresh(uid),
            Change::Nothing => {}
        }
    }

    fn queue_write(&mut self, index: &SourceIndex, uid: ResourceId) {
        if index.pending(&uid).is_some() {
            self.writes.push(uid);
        }
    }

    fn start_writes(&mut self) {
        while self.tasks.try_join_next().is_some() {}
        while let Some((uid, failures)) = self.writes.pop() {
            let Some(patch) = self.index.borrow().pending(&uid) else {
                self.writes.finish(&uid);
                continue;
            };
            let write = self.store().write(patch, failures);
            let task = Task::new("StatusPatch", "hub");
            self.tasks.spawn_on(task.watch(write), &self.workers);
        }
    }

    fn is_connected(&self, cluster: &str) -> Option<bool> {
        Some(self.presence.borrow().get(cluster)?.connected)
    }

    fn record_presence(&self, Presence { cluster, connected }: Presence) {
        if self.is_connected(&cluster) != Some(connected) {
            let since = Timestamp::now();
            self.presence.send_modify(|agents| {
                agents.insert(cluster, AgentPresence { connected, since });
            });
        }
    }
}
