//! The client of an agent.

use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use jiff::Timestamp;
use muster_api::{ResourceId, SourceId};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::debug;

use super::connection::{Core, Subscription};
use super::digests;
use super::drop_log::DropLog;
use super::lag::{Lag, LateSpec};
use super::metrics::Meter;
use super::outbox::{Outbox, OutboxEntry};
use super::repeats::{Fingerprint, Repeats};
use super::side::{Encoded, Handled, Recipients, Requests, Side};
use super::{ClientError, ClientOptions, ConnectionState, ReadError, WriteError};
use crate::bus::{Bus, Delivery, Session};
use crate::event::extension::{ABSENT, EVICTS};
use crate::presence::SourcePresence;
use crate::protocol::{Codec, accepts_spec};
use crate::resync::{Resource, ResourceVersion, ResourceVersions, answer_statuses};
use crate::{Action, Agent, Outgoing, ToAgent, TopicError};

/// An agent's in-memory summary of a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentEntry {
    /// The resource UID.
    pub uid: ResourceId,
    /// The source that it came from.
    pub source: SourceId,
    /// The spec version.
    pub version: i64,
    /// Whether it is being deleted.
    pub deleting: bool,
}

impl Resource for AgentEntry {
    fn uid(&self) -> &str {
        &self.uid
    }

    fn version(&self) -> i64 {
        self.version
    }

    fn is_deleting(&self) -> bool {
        self.deleting
    }
}

/// The outcome of storing a received spec.
#[derive(Debug)]
pub enum SpecOutcome {
    /// The spec was stored.
    Stored,
    /// [`AgentStore::find`] shows the spec, and this task is writing it. The client passes on
    /// further specs meanwhile, so that they can share a commit, and acknowledges each message when
    /// its task ends. The store must keep the writes of one resource in order.
    Storing(JoinHandle<Result<(), WriteError>>),
    /// The status is already known and should be sent now.
    SendStatus,
}

/// A resource whose status is about to be sent.
#[derive(Debug)]
pub struct Hashed<R> {
    /// The resource.
    pub resource: Arc<R>,
    /// The result of [`Codec::status_hash`] for it, if the store has computed that.
    pub status_hash: Option<String>,
}

/// Storage for an agent's resources.
pub trait AgentStore: Send + Sync + 'static {
    /// The resource type.
    type Resource: Resource + Send + Sync + 'static;

    /// Lists all resources, including those whose deletion has not been reported yet.
    fn entries(&self) -> Vec<AgentEntry>;
    /// Returns the summary of a resource.
    fn find(&self, uid: &str) -> Option<AgentEntry>;
    /// Reads a resource with its current status.
    ///
    /// # Errors
    ///
    /// Fails if the store is unavailable or the resource is invalid.
    fn get(
        &self,
        uid: &str,
    ) -> impl Future<Output = Result<Option<Arc<Self::Resource>>, ReadError>> + Send;
    /// Reads a resource to send its status. A store that keeps hashes can return the one it
    /// computes, so that the codec does not compute it again.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::get`].
    fn get_hashed(
        &self,
        uid: &str,
    ) -> impl Future<Output = Result<Option<Hashed<Self::Resource>>, ReadError>> + Send {
        async move {
            Ok(self.get(uid).await?.map(|resource| Hashed {
                resource,
                status_hash: None,
            }))
        }
    }
    /// Returns the hash of a resource's current status. Every resync calls it for every resource
    /// whose status is not about to be sent. For an unknown resource, any result will do.
    fn status_hash(&self, uid: &str) -> String;
    /// Returns a digest of the spec and the metadata that the source has sent. With it, a source that
    /// has restarted [need not send them again](super::SourceStore::outdated).
    fn digest(&self, _uid: &str) -> Option<u32> {
        None
    }
    /// Stores a spec or a deletion request, which may be a duplicate. The deletion of an unknown
    /// resource must still be confirmed, because its source waits for that.
    ///
    /// # Errors
    ///
    /// Fails if the resource cannot be stored. The client then requests a resync.
    fn store_spec(
        &self,
        resource: Self::Resource,
    ) -> impl Future<Output = Result<SpecOutcome, WriteError>> + Send;
    /// Returns whether the store implements [`Self::discard`]. muster's sources then do not delete
    /// a resource only because they do not have it.
    fn evicts(&self) -> bool {
        false
    }
    /// Drops a resource that its source does not have, without deleting what it stands for. The
    /// source may have lost its store, so evict that only after a grace period.
    ///
    /// # Errors
    ///
    /// Fails if the resource cannot be dropped. The client then requests a resync.
    fn discard(&self, _uid: &str) -> impl Future<Output = Result<(), WriteError>> + Send {
        async { Ok(()) }
    }
    /// Runs after the broker has accepted the resource's status.
    fn sent(&self, _resource: &Self::Resource) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// The client of an agent. See [`client`](super).
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::Arc;
/// # use muster_cloudevents::client::{AgentClient, ClientOptions, ConnectionState};
/// # use muster_cloudevents::{Agent, DataType, Dialect};
/// # use muster_cloudevents::{bus::Loopback, document::DocumentCodec, memory::MemoryStore};
/// let codec = DocumentCodec::<u32, u32>::new(DataType::new("org.example", "v1", "counters"));
/// let store = Arc::new(MemoryStore::new(codec.clone()));
/// let agent = Agent::new("edge-agent", "edge", Dialect::Enhancement, codec)?;
/// let client = AgentClient::new(agent, store, ClientOptions::default());
/// let _subscription = client.subscribe(&Loopback::new());
/// client.state().wait_for(|state| *state == ConnectionState::Subscribed).await?;
/// # Ok(())
/// # }
/// ```
pub struct AgentClient<C, S>
where
    C: Codec,
    S: AgentStore<Resource = C::Resource>,
{
    core: Arc<Core<AgentSide<C, S>>>,
}

impl<C: Codec, S: AgentStore<Resource = C::Resource>> Clone for AgentClient<C, S> {
    fn clone(&self) -> Self {
        let core = Arc::clone(&self.core);
        Self { core }
    }
}

impl<C: Codec, S: AgentStore<Resource = C::Resource>> fmt::Debug for AgentClient<C, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AgentClient")
            .field("agent", &self.core.side.agent)
            .finish_non_exhaustive()
    }
}

impl<C: Codec, S: AgentStore<Resource = C::Resource>> AgentClient<C, S> {
    /// Creates a client that is not connected yet.
    pub fn new(agent: Agent<C>, store: Arc<S>, options: ClientOptions) -> Self {
        let meter = Meter::new("agent", agent.cluster());
        let agent = if options.presence {
            agent
        } else {
            agent.without_presence()
        };
        let side = AgentSide {
            agent,
            store,
            source_seen_since: watch::Sender::new(None),
            lag: Lag::default(),
            is_direct: options.is_direct,
            has_received: AtomicBool::new(false),
            drop_log: DropLog::default(),
            repeats: Repeats::default(),
        };
        let core = Core::new(side, options, meter);
        Self { core }
    }

    /// Connects to a bus and starts announcing presence, receiving specs, resyncing and sending
    /// statuses. Call it only once.
    ///
    /// # Panics
    ///
    /// Panics if called outside a Tokio runtime.
    pub fn subscribe(&self, bus: &dyn Bus) -> Subscription {
        self.core.subscribe(bus)
    }

    /// Watches the connection state.
    pub fn state(&self) -> watch::Receiver<ConnectionState> {
        self.core.state()
    }

    /// Watches the time at which a source was first seen on the current connection. While it is
    /// `None`, a lack of specs does not mean that there are none. It is reset when a muster source
    /// goes offline.
    pub fn source_seen_since(&self) -> watch::Receiver<Option<Timestamp>> {
        self.core.side.source_seen_since.subscribe()
    }

    /// Returns a view of whether the client is reading specs that were held up.
    pub fn lag(&self) -> Lag {
        self.core.side.lag.clone()
    }

    /// Queues the status of a resource. The client sends the latest state and retries as needed.
    pub fn changed(&self, uid: &str) {
        let entry = OutboxEntry::Change(Action::UpdateRequest);
        self.core.outbox.add(uid, entry);
    }

    /// Queues a request for the specs that the store lacks.
    pub fn request_resync(&self) {
        self.core.outbox.request_resync("");
    }

    /// Returns the number of statuses that the broker has not accepted yet.
    pub fn waiting(&self) -> usize {
        self.core.outbox.len()
    }

    /// Publishes a status, bypassing the store, and waits for the broker to accept it.
    ///
    /// # Errors
    ///
    /// Fails if the status cannot be encoded or the broker does not confirm it.
    pub async fn publish(&self, resource: &C::Resource) -> Result<(), ClientError<C::Error>> {
        let agent = &self.core.side.agent;
        let sequence_id = agent.next_sequence_id();
        let outgoing = agent.send(Action::UpdateRequest, &sequence_id, resource)?;
        Ok(self.core.publish(outgoing).await?)
    }

    /// Requests specs that are newer than the stored ones. The client also does this periodically
    /// and after each subscription.
    ///
    /// # Errors
    ///
    /// Fails if the request has no topic or the broker does not confirm it.
    pub async fn resync(&self) -> Result<(), ClientError<C::Error>> {
        for request in self.core.side.request(self.core.max_request_bytes())? {
            self.core.publish(request).await?;
        }
        Ok(())
    }
}

/// The agent-specific part of a client.
pub(super) struct AgentSide<C, S> {
    agent: Agent<C>,
    store: Arc<S>,
    source_seen_since: watch::Sender<Option<Timestamp>>,
    lag: Lag,
    /// See [`ClientOptions::is_direct`].
    is_direct: bool,
    /// Whether the server has sent anything but its presence on this connection.
    has_received: AtomicBool,
    drop_log: DropLog,
    repeats: Repeats,
}

impl<C: Codec, S: AgentStore<Resource = C::Resource>> AgentSide<C, S> {
    fn request(&self, max_bytes: usize) -> Result<Vec<Outgoing>, TopicError> {
        let mut stored = self.store.entries();
        // If the topics reach only one source, omit other sources' resources. It would treat them
        // as orphans and delete them.
        if let Some(source) = self.agent.only_source() {
            stored.retain(|stored| stored.source == source);
        }
        let versions = stored.into_iter().map(|stored| ResourceVersion {
            id: stored.uid,
            version: stored.version,
        });
        let versions = versions.collect();
        let own = ResourceVersions { versions };
        let mut requests = self.agent.resync_parts(&own, max_bytes)?;
        if let [whole] = &mut requests[..] {
            digests::attach(&mut whole.message, &own, max_bytes, |uid| {
                self.store.digest(uid)
            });
        }
        Ok(requests.into_iter().map(|it| self.stamped(it)).collect())
    }

    /// Lets the source know whether this agent evicts.
    fn stamped(&self, mut outgoing: Outgoing) -> Outgoing {
        if self.store.evicts() {
            outgoing.message.set_flag(EVICTS);
        }
        outgoing
    }

    /// Handles a source's answer that it does not have a resource.
    async fn handle_absence(&self, resource: &C::Resource) -> Result<Handled, WriteError> {
        let source = self.agent.codec().source_of(resource);
        Ok(Handled::Done(match self.store.find(resource.uid()) {
            Some(stored) if Some(&*stored.source) != source => "imposter",
            Some(stored) if stored.deleting => "deleting",
            _ => {
                self.store.discard(resource.uid()).await?;
                "taken"
            }
        }))
    }

    /// Records whether a source is online.
    fn set_source_online(&self, online: bool) {
        self.source_seen_since
            .send_if_modified(|source_seen_since| {
                let changed = source_seen_since.is_some() != online;
                if changed {
                    *source_seen_since = online.then(Timestamp::now);
                }
                changed
            });
    }

    /// Handles a received spec. It is not stale if the stored version is the one that it `replaces`.
    async fn handle_spec(
        &self,
        resource: C::Resource,
        replaces: Option<i64>,
        late: Option<LateSpec>,
        outbox: &Outbox,
    ) -> Result<Handled, WriteError> {
        let codec = self.agent.codec();
        let uid = resource.uid();
        let Some(source) = codec.source_of(&resource) else {
            return Ok(Handled::Done("payload"));
        };
        if let Some(stored) = self.store.find(uid) {
            if stored.source != source {
                let owner = stored.source;
                if resource.is_deleting() {
                    // Expected: a source answers a resync by deleting every resource it does not
                    // know.
                    debug!(
                        uid,
                        source,
                        owner = owner.as_str(),
                        "ignored a deletion of another source's resource"
                    );
                } else {
                    let error = format!("the resource {uid} belongs to {owner}");
                    self.drop_log.record("imposter", source, &error);
                }
                return Ok(Handled::Done("imposter"));
            }
            // A deletion cannot be undone, because the objects are already being removed.
            if stored.deleting && !resource.is_deleting() {
                return Ok(Handled::Done("deleting"));
            }
            if !accepts_spec(
                Some(stored.version).filter(|version| replaces != Some(*version)),
                resource.version(),
                resource.is_deleting(),
            ) {
                return Ok(Handled::Done("stale"));
            }
        }
        if let Some(last) = codec.last_sequence_id(&resource) {
            self.agent.begin_after(last);
        }
        let uid = uid.to_owned();
        match self.store.store_spec(resource).await? {
            SpecOutcome::Stored => {}
            SpecOutcome::Storing(write) => return Ok(Handled::Storing(write, late)),
            SpecOutcome::SendStatus => outbox.add(&uid, OutboxEntry::Change(Action::UpdateRequest)),
        }
        Ok(Handled::Done("taken"))
    }
}

impl<C: Codec, S: AgentStore<Resource = C::Resource>> Side for AgentSide<C, S> {
    type Resource = C::Resource;
    const GREETS_PEERS: bool = true;

    fn session(&self) -> Session {
        Session {
            // `Agent::new` has validated the filters.
            filters: self.agent.filters().unwrap_or_default(),
            will: self.agent.presence(false),
        }
    }

    fn online_presence(&self) -> Option<Outgoing> {
        self.agent.presence(true)
    }

    fn requests(&self, recipients: Recipients<'_>) -> Result<Requests<'_>, TopicError> {
        Ok(Box::new(self.request(recipients.max_bytes)?.into_iter()))
    }

    fn may_have_missed_answers(&self) -> bool {
        self.is_direct && !self.has_received.load(Relaxed)
    }

    async fn handle(
        &self,
        delivery: &mut Delivery,
        outbox: &Outbox,
    ) -> Result<Handled, WriteError> {
        let message = delivery.take();
        let (fingerprint, is_absent) = (Fingerprint::of(&message), message.has_flag(ABSENT));
        let sent: Option<Timestamp> = message.extension("time").and_then(|it| it.parse().ok());
        let received = self.agent.receive(&delivery.topic, message);
        let is_spec = matches!(received, Ok(ToAgent::Spec(_) | ToAgent::Rewind { .. }));
        let late = sent
            .filter(|_| is_spec)
            .and_then(|it| self.lag.record(Timestamp::now().duration_since(it)));
        if let Ok(received) = &received {
            let gone = matches!(
                received,
                ToAgent::Presence(SourcePresence { connected: false })
            );
            self.set_source_online(!gone);
            let is_presence = matches!(received, ToAgent::Presence(_));
            self.has_received.fetch_or(!is_presence, Relaxed);
        }
        match received {
            Ok(ToAgent::Presence(_)) => Ok(Handled::Done("presence")),
            Ok(ToAgent::Spec(_) | ToAgent::Rewind { .. }) if !self.repeats.insert(fingerprint) => {
                Ok(Handled::Done("repeated"))
            }
            Ok(ToAgent::Spec(resource)) if is_absent => self.handle_absence(&resource).await,
            Ok(ToAgent::Spec(resource)) => self.handle_spec(*resource, None, late, outbox).await,
            Ok(ToAgent::Rewind { resource, from }) => {
                self.handle_spec(*resource, Some(from), late, outbox).await
            }
            Ok(ToAgent::ResyncRequest {
                source,
                known,
                is_continuation,
            }) => {
                // The source may have just connected and missed our earlier request.
                if !is_continuation && !self.is_direct {
                    outbox.request_resync(&source);
                }
                // Each part of a large request costs only as much as it lists.
                let mut own = if known.hashes.is_empty() {
                    self.store.entries()
                } else {
                    let listed = known.hashes.iter();
                    listed
                        // Most statuses are unchanged, and one lookup is enough to tell.
                        .filter(|known| {
                            !outbox.contains(&known.id)
                                && self.store.status_hash(&known.id) != known.hash
                        })
                        .filter_map(|known| self.store.find(&known.id))
                        .collect()
                };
                // A queued status is sent anyway, and hashing it would hold up the specs that follow.
                own.retain(|stored| stored.source == source && !outbox.contains(&stored.uid));
                let hash = |stored: &AgentEntry| self.store.status_hash(&stored.uid);
                for stored in answer_statuses(&own, &known, hash) {
                    outbox.add(&stored.uid, OutboxEntry::Change(Action::ResyncResponse));
                }
                Ok(Handled::Done("asked"))
            }
            Err(dropped) => {
                let (reason, topic) = (dropped.reason(), &delivery.topic);
                let cluster = self.agent.cluster();
                // A broadcast addressed to another agent is normal and needs no warning.
                if reason == "elsewhere" && !topic.split('/').any(|level| level == cluster) {
                    debug!(topic, error = %dropped, "dropped an event");
                } else {
                    self.drop_log.record(reason, topic, &dropped);
                }
                Ok(Handled::Done(reason))
            }
        }
    }

    async fn encode(
        &self,
        uid: &str,
        entry: &OutboxEntry,
        refusal: Option<&str>,
    ) -> Encoded<C::Resource> {
        let OutboxEntry::Change(action) = entry else {
            return Encoded::Nothing;
        };
        // Allocate the ID before reading the status, so that a later read gets a later ID.
        let sequence_id = self.agent.next_sequence_id();
        let (mut resource, mut hash) = match self.store.get_hashed(uid).await {
            Ok(Some(read)) => (read.resource, read.status_hash),
            Ok(None) => return Encoded::Nothing,
            Err(error) => return error.into(),
        };
        if let Some(reason) = refusal {
            let Some(reduced) = self.agent.codec().reduce_status(&resource, reason) else {
                return Encoded::Nothing;
            };
            (resource, hash) = (Arc::new(reduced), None);
        }
        let event = match action {
            Action::ResyncResponse => "status.resync_response",
            _ => "status.update_request",
        };
        match self
            .agent
            .send_hashed(action.clone(), &sequence_id, &resource, hash)
        {
            Ok(outgoing) => Encoded::Message(self.stamped(outgoing), event, Some(resource)),
            Err(error) => Encoded::Unsendable(error.to_string()),
        }
    }

    async fn on_sent(&self, resource: &C::Resource, _: &Outbox) {
        self.store.sent(resource).await;
    }

    /// The source finds out from the reduced status.
    async fn unsendable(&self, _: &str, _: &str) {}

    /// Resets presence, which is only valid for one connection.
    fn connected(&self, _: bool) {
        self.has_received.store(false, Relaxed);
        self.set_source_online(false);
    }
}
