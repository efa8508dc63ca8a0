//! The in-process API server that holds an agent's works.

use std::fmt;
use std::sync::Arc;

use kube::Client;
use muster_api::ClusterName;
use muster_apiserver::{ApiServer, Keyring, Storage};
use muster_cloudevents::bus::Bus;
use muster_cloudevents::client::ClientOptions;
use muster_cloudevents::work::{Form, WorkCodec};
use muster_cloudevents::{Agent, Dialect};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::sequence_file;
use super::session::{AgentSession, flush};
use super::store::LocalWorks;
use crate::events::{EventLink, EventsError, HubLink};
use crate::store::agent_store;

/// The past versions of works that the local API keeps. Its only client is never disconnected, and
/// the default would hold thousands of replaced specs.
const WATCH_HISTORY: usize = 16;

/// The configuration of the agent side.
#[derive(Debug, Clone)]
pub struct AgentEvents {
    /// The cluster.
    pub cluster: ClusterName,
    /// The agent's id in its events.
    pub agent: String,
    /// The topic scheme.
    pub dialect: Dialect,
    /// The payload format.
    pub form: Form,
    /// Where works are kept. Those in memory are requested again after a restart.
    pub storage: Storage,
    /// Client options.
    pub options: ClientOptions,
}

/// A handle to the API server that holds an agent's works.
#[derive(Clone)]
pub struct AgentWorks {
    server: ApiServer,
    store: Arc<LocalWorks>,
    link: EventLink,
    hub_link: HubLink,
    /// The task that drives the session, unless the caller does. It ends with the last clone.
    driver: Option<Arc<JoinSet<()>>>,
}

impl fmt::Debug for AgentWorks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AgentWorks")
            .field("link", &self.link)
            .finish_non_exhaustive()
    }
}

impl AgentWorks {
    /// Starts the agent side on the current runtime. The broker does not have to be reachable.
    ///
    /// # Errors
    ///
    /// Fails if the cluster name is invalid in a topic or the file is unusable.
    pub async fn start(events: AgentEvents, bus: &dyn Bus) -> Result<Self, EventsError> {
        let (mut works, session) = Self::open(events, bus, Keyring::default()).await?;
        works.spawn(session);
        Ok(works)
    }

    /// Drives the session on a task.
    pub(crate) fn spawn(&mut self, session: AgentSession) {
        let mut driver = JoinSet::new();
        driver.spawn(session.run());
        self.driver = Some(Arc::new(driver));
    }

    /// Starts the API server and returns its session for the caller to drive.
    pub(crate) async fn open(
        events: AgentEvents,
        bus: &dyn Bus,
        keys: Keyring,
    ) -> Result<(Self, AgentSession), EventsError> {
        let codec = WorkCodec(events.form);
        let agent = Agent::new(events.agent, &*events.cluster, events.dialect, codec)?;
        let agent = match &events.storage {
            Storage::Redb(file) => sequence_file::keep(agent, file),
            _ => agent,
        };
        let is_on_disk = events.storage != Storage::Memory;
        let server = agent_store(events.storage)
            .encryption(keys)
            .watch_history(WATCH_HISTORY)
            .build()
            .await?;
        let session = AgentSession::connect(agent, events.options, &server, is_on_disk, bus)?;
        let works = Self {
            server,
            store: session.store(),
            link: session.link(),
            hub_link: session.hub_link(),
            driver: None,
        };
        Ok((works, session))
    }

    /// Returns a client of the local API.
    pub fn client(&self) -> Client {
        self.server.client()
    }

    /// See [`ApiServer::storage_failure`].
    pub fn storage_failure(&self) -> Option<watch::Receiver<Option<String>>> {
        self.server.storage_failure()
    }

    /// Returns a view of the bus connection.
    pub const fn link(&self) -> &EventLink {
        &self.link
    }

    /// Returns the state of the link to the hub.
    pub fn hub_link(&self) -> HubLink {
        self.hub_link.clone()
    }

    /// Flushes the session if this handle drives it, then stops the API server and waits until all
    /// writes are on disk. Call it after the agent has stopped.
    pub async fn close(&self) {
        if self.driver.is_some() {
            flush(Arc::clone(&self.store), self.link.clone()).await;
        }
        self.server.clone().shutdown().await;
    }
}
