//! The state machine of the agent side.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use muster_api::work::ManifestWork;
use muster_apiserver::{ApiServer, MirrorError};
use muster_cloudevents::Agent;
use muster_cloudevents::bus::Bus;
use muster_cloudevents::client::{AgentClient, ClientOptions, ConnectionState, Subscription};
use muster_cloudevents::work::WorkCodec;
use muster_watchdog::Task;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tracing::debug;

use super::claims::Claims;
use super::index::AgentIndex;
use super::message::AgentMessage;
use super::store::{LocalWorks, WithoutSpec};
use crate::events::mailbox::Mailbox;
use crate::events::{EventLink, HubLink};

/// How long a stopping agent keeps sending statuses.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Owns the agent side of a bus: the index of received works, the unsent statuses and the connection.
pub struct AgentSession {
    index: watch::Sender<AgentIndex>,
    receiver: mpsc::Receiver<AgentMessage>,
    store: Arc<LocalWorks>,
    client: AgentClient<WorkCodec, LocalWorks>,
    subscription: Option<Subscription>,
    tasks: JoinSet<()>,
}

impl fmt::Debug for AgentSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AgentSession")
            .field("works", &self.works())
            .finish_non_exhaustive()
    }
}

impl AgentSession {
    /// Indexes the works in `server`, starts watching them and connects to the bus.
    pub(super) fn connect(
        agent: Agent<WorkCodec>,
        options: ClientOptions,
        server: &ApiServer,
        is_on_disk: bool,
        bus: &dyn Bus,
    ) -> Result<Self, MirrorError> {
        let cluster = agent.cluster().to_owned();
        let mirror = server.mirror::<ManifestWork>()?;
        let stored = mirror
            .list::<WithoutSpec>(&cluster)
            .into_iter()
            .map(ManifestWork::from);
        let index = watch::Sender::new(AgentIndex::new(cluster.as_str().into(), stored));
        let (session, receiver) = Mailbox::new();
        let store = Arc::new(LocalWorks {
            mirror,
            cluster: cluster.into(),
            codec: *agent.codec(),
            index: index.subscribe(),
            is_on_disk,
            session,
            uids: Claims::default(),
            names: Claims::default(),
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(Task::new("LocalWorks", agent.cluster()).watch(Arc::clone(&store).watch()));
        let client = AgentClient::new(agent, Arc::clone(&store), options);
        let subscription = Some(client.subscribe(bus));
        Ok(Self {
            index,
            receiver,
            store,
            client,
            subscription,
            tasks,
        })
    }

    /// Returns the cluster's name.
    pub fn cluster(&self) -> &str {
        &self.store.cluster
    }

    /// Returns the number of indexed works.
    pub fn works(&self) -> usize {
        self.index.borrow().len()
    }

    /// Returns a view of the connection.
    pub fn link(&self) -> EventLink {
        let client = self.client.clone();
        EventLink::new(self.client.state(), move || client.waiting())
    }

    pub(super) fn hub_link(&self) -> HubLink {
        HubLink {
            state: self.client.state(),
            source_active: self.client.source_seen_since(),
            lag: self.client.lag(),
        }
    }

    pub(super) fn store(&self) -> Arc<LocalWorks> {
        Arc::clone(&self.store)
    }

    /// Drives the session until the future is dropped.
    pub(super) async fn run(mut self) {
        while let Some(message) = self.receiver.recv().await {
            self.handle(message);
        }
    }

    /// Sends the remaining statuses, for at most two seconds. Keep driving the session meanwhile.
    pub fn flush(&self) -> impl Future<Output = ()> + Send + use<> {
        flush(self.store(), self.link())
    }

    /// Polls for the next message from the session's tasks. Pass it to [`handle`](Self::handle).
    pub fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Option<AgentMessage>> {
        self.receiver.poll_recv(cx)
    }

    /// Leaves the bus and cancels the session's tasks.
    pub fn disconnect(&mut self) {
        self.subscription = None;
        self.tasks.abort_all();
    }

    /// Applies a message and queues the status to send, if there is one.
    pub fn handle(&mut self, message: AgentMessage) {
        self.index.send_modify(|index| match message {
            AgentMessage::SpecReceived { work, reply } => {
                let admission = index.admit(&work);
                // Lets the worker take the work back without cloning it.
                drop(work);
                let _ = reply.send(admission);
            }
            AgentMessage::StoreFailed { uid, previous } => index.restore(&uid, previous),
            AgentMessage::StatusObserved { uid, digest } => {
                if index.record_status(&uid, digest) {
                    self.client.changed(&uid);
                }
            }
            AgentMessage::StatusHashed { uid, digest, hash } => {
                index.record_hash(&uid, digest, &hash);
            }
            AgentMessage::WorkRemoved { uid, metadata } => {
                if index.get(&uid).is_some_and(|entry| !entry.deleting) {
                    self.client.request_resync();
                }
                if let Some(uid) = index.mark_removed(&uid, metadata.as_deref()) {
                    self.client.changed(&uid);
                }
            }
            AgentMessage::DeletionSent(uid) => {
                index.remove(&uid);
            }
            AgentMessage::Barrier(reply) => {
                let _ = reply.send(());
            }
        });
    }
}

/// See [`AgentSession::flush`].
pub(super) async fn flush(store: Arc<LocalWorks>, link: EventLink) {
    let drained = async {
        store.report_all().await;
        let mut ticks = tokio::time::interval(Duration::from_millis(5));
        while link.waiting() > 0 && *link.state().borrow() == ConnectionState::Subscribed {
            ticks.tick().await;
        }
    };
    if tokio::time::timeout(FLUSH_TIMEOUT, drained).await.is_err() {
        debug!(waiting = link.waiting(), "stopped with unsent statuses");
    }
}
