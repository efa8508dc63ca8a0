//! The client of a source.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::future::Future;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use muster_api::{ClusterName, ResourceId};
use tokio::sync::watch;
use tracing::{debug, warn};

use super::connection::{Core, Subscription};
use super::digests;
use super::drop_log::DropLog;
use super::metrics::Meter;
use super::orphans::Orphans;
use super::outbox::{Outbox, OutboxEntry};
use super::repeats::{Fingerprint, Repeats};
use super::side::{Encoded, Handled, Recipients, Requests, Side};
use super::{ClientError, ClientOptions, ConnectionState, ReadError, WriteError};
use crate::bus::{Bus, Delivery, Session};
use crate::event::extension::{ABSENT, DIGESTS, EVICTS};
use crate::presence::Presence;
use crate::protocol::{Codec, StatusMeta, accepts_status};
use crate::resync::{
    Resource, ResourceVersion, ResourceVersions, SpecAnswer, StatusHash, StatusHashes, answer_specs,
};
use crate::sequence::is_newer;
use crate::{Action, Outgoing, Source, ToSource, TopicError};

/// A source's in-memory summary of a resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceEntry {
    /// The resource UID.
    pub uid: ResourceId,
    /// The destination cluster.
    pub cluster: ClusterName,
    /// The spec version.
    pub version: i64,
    /// Whether it is being deleted.
    pub deleting: bool,
    /// The sequence ID of the last accepted status.
    pub last_sequence_id: Option<String>,
}

impl Resource for SourceEntry {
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

/// The outcome of storing a received status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatusOutcome {
    /// The status was stored or is unchanged.
    Stored,
    /// The agent is out of date and needs the spec again.
    ResendSpec,
}

/// Storage for a source's resources. Once sent, a resource must stay in the store until its agent
/// confirms the deletion.
pub trait SourceStore: Send + Sync + 'static {
    /// The resource type.
    type Resource: Resource + Send + Sync + 'static;

    /// Returns whether the store is fully loaded. Until then, orphans are not deleted from agents.
    fn is_complete(&self) -> bool {
        true
    }
    /// Returns how long an agent keeps a resource that the store does not have, in case the store
    /// has lost it. Unless this is zero, an agent that [evicts](super::AgentStore::evicts) learns
    /// of the absence at once, and keeps a grace period of its own.
    fn orphan_grace(&self) -> Duration {
        Duration::ZERO
    }
    /// Reports that a cluster has got a resource from this source that the store does not have.
    fn orphan_reported(&self, _cluster: &str) {}
    /// Lists the resources of a cluster. Their sequence IDs are not used, and may be left out.
    fn cluster_entries(&self, cluster: &str) -> Vec<SourceEntry>;
    /// Returns the summary of a resource.
    fn find(&self, uid: &str) -> Option<SourceEntry>;
    /// Reads the current state of a resource, without side effects.
    ///
    /// # Errors
    ///
    /// Fails if the store is unavailable or the resource is invalid.
    fn get(
        &self,
        uid: &str,
    ) -> impl Future<Output = Result<Option<Arc<Self::Resource>>, ReadError>> + Send;
    /// Ensures that a resource stays in the store until its agent has deleted it. Called before
    /// each send. Returns the resource to send, or `None` if it no longer exists.
    ///
    /// # Errors
    ///
    /// Fails if the store is unavailable or the resource is invalid.
    fn ensure_retained(
        &self,
        resource: Arc<Self::Resource>,
    ) -> impl Future<Output = Result<Option<Arc<Self::Resource>>, ReadError>> + Send {
        async { Ok(Some(resource)) }
    }
    /// Returns the clusters that have resources.
    fn clusters(&self) -> BTreeSet<ClusterName>;
    /// Returns the hashes of all statuses of a cluster.
    fn status_hashes(&self, cluster: &str) -> StatusHashes;
    /// Stores a new status.
    ///
    /// # Errors
    ///
    /// Fails if the status cannot be stored. The client then requests a resync.
    fn store_status(
        &self,
        resource: Self::Resource,
        status_meta: StatusMeta,
    ) -> impl Future<Output = Result<StatusOutcome, WriteError>> + Send;
    /// Runs after the broker has accepted a resource. Return `true` to request a status resync from
    /// its cluster.
    fn sent(&self, _resource: &Self::Resource) -> impl Future<Output = bool> + Send {
        async { false }
    }
    /// Returns whether the agent is known to have a resource as it was last sent. After a reconnect,
    /// the client resends the other recent ones.
    fn is_delivered(&self, _uid: &str) -> bool {
        false
    }
    /// Returns resources of a cluster that have changed without a new version. Called for each spec
    /// resync request, whose answer then includes them. Do not return hundreds every time: a large
    /// answer causes another request.
    fn amended(&self, _cluster: &str) -> impl Future<Output = Vec<ResourceId>> + Send {
        async { Vec::new() }
    }
    /// Like [`Self::amended`], which it calls by default. `digests` are those that the agent has
    /// [reported](super::AgentStore::digest), so a store can leave out what the agent has.
    fn outdated(
        &self,
        cluster: &str,
        _digests: &HashMap<ResourceId, u32>,
    ) -> impl Future<Output = Vec<ResourceId>> + Send {
        self.amended(cluster)
    }
    /// Reports that a resource cannot be sent until it changes.
    fn unsendable(&self, _uid: &str, _why: &str) -> impl Future<Output = ()> + Send {
        async {}
    }
    /// Reports that a muster agent went online or offline.
    fn presence(&self, _presence: Presence) -> impl Future<Output = ()> + Send {
        async {}
    }
}

/// The client of a source. See [`client`](super).
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use std::sync::Arc;
/// # use muster_cloudevents::client::{SourceClient, ClientOptions, ConnectionState};
/// # use muster_cloudevents::{Source, DataType, Dialect};
/// # use muster_cloudevents::{bus::Loopback, document::DocumentCodec, memory::MemoryStore};
/// let codec = DocumentCodec::<u32, u32>::new(DataType::new("org.example", "v1", "counters"));
/// let store = Arc::new(MemoryStore::new(codec.clone()));
/// let source = Source::new("hub", Dialect::Enhancement, codec)?;
/// let client = SourceClient::new(source, store, ClientOptions::default());
/// let _subscription = client.subscribe(&Loopback::new());
/// client.state().wait_for(|state| *state == ConnectionState::Subscribed).await?;
/// # Ok(())
/// # }
/// ```
pub struct SourceClient<C, S>
where
    C: Codec,
    S: SourceStore<Resource = C::Resource>,
{
    core: Arc<Core<SourceSide<C, S>>>,
}

impl<C: Codec, S: SourceStore<Resource = C::Resource>> Clone for SourceClient<C, S> {
    fn clone(&self) -> Self {
        let core = Arc::clone(&self.core);
        Self { core }
    }
}

impl<C: Codec, S: SourceStore<Resource = C::Resource>> fmt::Debug for SourceClient<C, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SourceClient")
            .field("source", &self.core.side.source)
            .finish_non_exhaustive()
    }
}

impl<C: Codec, S: SourceStore<Resource = C::Resource>> SourceClient<C, S> {
    /// Creates a client that is not connected yet.
    pub fn new(source: Source<C>, store: Arc<S>, options: ClientOptions) -> Self {
        let meter = Meter::new("source", source.id());
        let source = if options.presence {
            source
        } else {
            source.without_presence()
        };
        let side = SourceSide {
            source,
            store,
            online: Mutex::default(),
            out_of_order: Mutex::default(),
            orphans: Orphans::default(),
            drop_log: DropLog::default(),
            repeats: Repeats::default(),
        };
        let core = Core::new(side, options, meter);
        Self { core }
    }

    /// Connects to a bus and starts receiving statuses, resyncing and sending specs. Call it only
    /// once.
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

    /// Queues a resource that was added to the store.
    pub fn created(&self, uid: &str) {
        self.enqueue(uid, OutboxEntry::Change(Action::CreateRequest));
    }

    /// Queues a resource that changed or is being deleted. The client sends the latest state and
    /// retries as needed.
    pub fn changed(&self, uid: &str) {
        self.enqueue(uid, OutboxEntry::Change(Action::UpdateRequest));
    }

    /// Queues a resource at low priority, in case its agent is out of date.
    pub fn refresh(&self, uid: &str) {
        self.enqueue(uid, OutboxEntry::Change(Action::ResyncResponse));
    }

    /// Queues the deletion of a resource that is no longer in the store.
    pub fn forget(&self, cluster: &str, resource: &ResourceVersion) {
        let cluster = cluster.to_owned();
        let version = resource.version;
        self.enqueue(
            &resource.id,
            OutboxEntry::Forget {
                cluster: cluster.into(),
                version,
                is_absent: false,
            },
        );
    }

    /// Records that a resource has vanished from the store without a deletion. It is an orphan once
    /// its agent confirms that it has it.
    pub fn vanished(&self, cluster: &str, uid: &str) {
        let side = &self.core.side;
        side.orphans.report(cluster, uid, side.store.orphan_grace());
        self.core.outbox.request_resync(cluster);
    }

    fn enqueue(&self, uid: &str, entry: OutboxEntry) {
        self.core.outbox.add(uid, entry);
    }

    /// Returns the number of resources that the broker has not accepted yet.
    pub fn waiting(&self) -> usize {
        self.core.outbox.len()
    }

    /// Publishes a resource, bypassing the store, and waits for the broker to accept it.
    ///
    /// # Errors
    ///
    /// Fails if the resource cannot be encoded or the broker does not confirm it.
    pub async fn publish(
        &self,
        action: Action,
        resource: &C::Resource,
    ) -> Result<(), ClientError<C::Error>> {
        let outgoing = self.core.side.source.send(action, resource)?;
        Ok(self.core.publish(outgoing).await?)
    }

    /// Requests the statuses of a cluster that differ from the stored ones. The client also does
    /// this periodically and after each subscription.
    ///
    /// # Errors
    ///
    /// Fails if the request has no topic or the broker does not confirm it.
    pub async fn resync(&self, cluster: &str) -> Result<(), ClientError<C::Error>> {
        let side = &self.core.side;
        let known = side.store.status_hashes(cluster);
        for request in side.source.resync_requests(cluster, known)? {
            self.core.publish(request).await?;
        }
        Ok(())
    }
}

/// The source-specific part of a client.
pub(super) struct SourceSide<C, S> {
    source: Source<C>,
    store: Arc<S>,
    /// Clusters whose agents have announced their presence on this connection.
    online: Mutex<BTreeSet<ClusterName>>,
    /// The latest out-of-order sequence ID, by resource UID.
    out_of_order: Mutex<HashMap<ResourceId, String>>,
    orphans: Orphans,
    drop_log: DropLog,
    /// The latest statuses that have no sequence ID.
    repeats: Repeats,
}

impl<C: Codec, S: SourceStore<Resource = C::Resource>> SourceSide<C, S> {
    fn online(&self) -> MutexGuard<'_, BTreeSet<ClusterName>> {
        self.online.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn out_of_order(&self) -> MutexGuard<'_, HashMap<ResourceId, String>> {
        self.out_of_order
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether an out-of-order status shows that the agent restarted its sequence.
    ///
    /// Such a status was either delayed, or the agent was replaced or had its clock set back. It
    /// triggers a resync. A response with a newer ID than that status confirms a restart.
    fn sequence_restarted(
        &self,
        uid: &str,
        incoming: &str,
        is_resync_response: bool,
        outbox: &Outbox,
        cluster: &str,
    ) -> bool {
        let mut out_of_order = self.out_of_order();
        match out_of_order.get(uid) {
            Some(before) => match is_newer(before, incoming) {
                Ok(true) if is_resync_response => {
                    out_of_order.remove(uid);
                    return true;
                }
                Ok(false) => return false,
                // The earlier request got no response if the status was unchanged at that time.
                Ok(true) => outbox.request_resync(cluster),
                Err(_) => {}
            },
            None => outbox.request_resync(cluster),
        }
        out_of_order.insert(uid.into(), incoming.to_owned());
        false
    }

    /// Answers an agent that has a resource that the store does not.
    fn answer_orphan(
        &self,
        cluster: &str,
        orphan: &ResourceVersion,
        evicts: bool,
        outbox: &Outbox,
    ) {
        let grace = self.store.orphan_grace();
        let is_absent = evicts && !grace.is_zero();
        if is_absent {
            self.orphans.remove(cluster, &orphan.id);
        } else if !grace.is_zero() && !self.orphans.report(cluster, &orphan.id, grace) {
            return;
        }
        let entry = OutboxEntry::Forget {
            cluster: cluster.into(),
            version: orphan.version,
            is_absent,
        };
        outbox.add(&orphan.id, entry);
    }

    /// Handles a received status and returns the `result` metric label.
    async fn handle_status(
        &self,
        resource: C::Resource,
        status_meta: StatusMeta,
        evicts: bool,
        outbox: &Outbox,
    ) -> Result<&'static str, WriteError> {
        let uid = resource.uid().to_owned();
        let codec = self.source.codec();
        let cluster = codec.cluster_of(&resource).to_owned();
        let gone = codec.is_deleted(&resource);
        let (known, version) = (self.store.find(&uid), resource.version());
        let is_current = known.as_ref().is_some_and(|known| {
            version != 0 && version == known.version && !known.deleting && !gone
        });
        outbox.answered(&cluster, &uid, is_current);
        if gone || known.is_some() {
            self.orphans.remove(&cluster, &uid);
        }
        let Some(mut known) = known else {
            self.out_of_order().remove(uid.as_str());
            // The agent either has an orphan or is confirming that it deleted one.
            if !gone && !cluster.is_empty() {
                self.store.orphan_reported(&cluster);
                if self.store.is_complete() {
                    let id = uid.into();
                    self.answer_orphan(&cluster, &ResourceVersion { id, version }, evicts, outbox);
                }
            }
            return Ok("unknown");
        };
        if known.cluster != cluster {
            let error = format!("the resource {uid} belongs to {}", known.cluster);
            self.drop_log.record("imposter", &cluster, &error);
            return Ok("imposter");
        }
        // A spec is sent as it is now, so its status can arrive before the summary has caught up.
        if known.version != 0
            && version > known.version
            && !gone
            && let Some(current) = self.store.get(&uid).await.map_err(WriteError::new)?
        {
            known.version = known.version.max(current.version());
        }
        let last = known.last_sequence_id.as_deref().unwrap_or_default();
        let incoming = status_meta.sequence_id.as_deref();
        let is_known_version = known.version == 0 || version <= known.version;
        if !is_known_version && !gone {
            outbox.add(&uid, OutboxEntry::Rewind { from: version });
        }
        let accepted = match incoming {
            Some(id) => accepts_status(known.version, version, last, id, gone),
            // The enhancement proposal has no sequence IDs.
            None => Ok(gone || is_known_version),
        };
        if accepted == Ok(true) {
            self.out_of_order().remove(uid.as_str());
        } else {
            let sequence_restarted = is_known_version
                && incoming.is_some_and(|id| {
                    id != last
                        && self.sequence_restarted(
                            &uid,
                            id,
                            status_meta.is_resync_response,
                            outbox,
                            &cluster,
                        )
                });
            match accepted {
                _ if sequence_restarted => {
                    debug!(
                        uid,
                        cluster, last, incoming, "agent restarted its status sequence"
                    );
                }
                Err(error) => {
                    self.drop_log.record("incomparable", &cluster, &error);
                    return Ok("incomparable");
                }
                Ok(_) => return Ok("stale"),
            }
        }
        if self.store.store_status(resource, status_meta).await? == StatusOutcome::ResendSpec {
            outbox.add(&uid, OutboxEntry::Change(Action::ResyncResponse));
        }
        Ok("taken")
    }

    /// Returns the requests for the statuses of one cluster.
    fn requests_to(
        &self,
        cluster: ClusterName,
        max_bytes: usize,
    ) -> impl Iterator<Item = Outgoing> {
        let mut known = self.store.status_hashes(&cluster);
        // An orphan is deleted in answer to its status, so a quiet agent has to be asked for that.
        let orphans = self.orphans.of(&cluster).into_iter();
        known.hashes.extend(orphans.map(|id| StatusHash {
            id,
            hash: String::new(),
        }));
        let parts = self.source.resync_parts(cluster.clone(), known, max_bytes);
        parts.map_while(move |part| {
            if let Err(error) = &part {
                warn!(cluster = cluster.as_str(), %error, "failed to build a resync request, skipping the cluster");
            }
            part.ok()
        })
    }

    /// Queues the answers to an agent's list of versions.
    async fn answer_resync(
        &self,
        cluster: &ClusterName,
        reported: &ResourceVersions,
        digests: &HashMap<ResourceId, u32>,
        evicts: bool,
        outbox: &Outbox,
    ) {
        let amended = self.store.outdated(cluster, digests).await;
        let own = self.store.cluster_entries(cluster);
        let answers = answer_specs(&own, reported, self.store.is_complete());
        // These go first, because the deletions of orphans must wait for them.
        let missing = answers.iter().filter_map(|answer| match answer {
            SpecAnswer::Send(known) => Some(known.uid.clone()),
            _ => None,
        });
        outbox.add_missing(cluster, missing.collect(), amended);
        let orphans = answers.iter().filter_map(|answer| match answer {
            SpecAnswer::Forget(orphan) => Some(&orphan.id),
            _ => None,
        });
        self.orphans.retain(cluster, &orphans.collect());
        for answer in answers {
            match answer {
                SpecAnswer::Send(_) => {}
                SpecAnswer::Forget(orphan) => self.answer_orphan(cluster, orphan, evicts, outbox),
                SpecAnswer::Rewind(ahead) => {
                    outbox.add(
                        &ahead.id,
                        OutboxEntry::Rewind {
                            from: ahead.version,
                        },
                    );
                }
            }
        }
    }

    /// Encodes the current state of a resource, for an agent that may be at version `ahead`.
    async fn encode_change(
        &self,
        uid: &str,
        action: &Action,
        ahead: Option<i64>,
    ) -> Encoded<C::Resource> {
        let retained = match self.store.get(uid).await {
            Ok(Some(resource)) => self.store.ensure_retained(resource).await,
            other => other,
        };
        let resource = match retained {
            Ok(Some(resource)) => resource,
            Ok(None) => return Encoded::Nothing,
            Err(error) => return error.into(),
        };
        let action = match action {
            Action::CreateRequest | Action::UpdateRequest if resource.is_deleting() => {
                Action::DeleteRequest
            }
            other => other.clone(),
        };
        let event = match action {
            Action::CreateRequest => "spec.create_request",
            Action::DeleteRequest => "spec.delete_request",
            Action::ResyncResponse => "spec.resync_response",
            _ => "spec.update_request",
        };
        // The summary may only have lagged behind the store.
        let outgoing = match ahead.filter(|ahead| *ahead > resource.version()) {
            Some(from) => self.source.rewind(from, &resource),
            None => self.source.send(action, &resource),
        };
        match outgoing {
            Ok(outgoing) => Encoded::Message(outgoing, event, Some(resource)),
            Err(error) => Encoded::Unsendable(error.to_string()),
        }
    }
}

impl<C: Codec, S: SourceStore<Resource = C::Resource>> Side for SourceSide<C, S> {
    type Resource = C::Resource;
    // The whole fleet would get it. The new agent takes its resync request as a sign of presence.
    const GREETS_PEERS: bool = false;

    fn session(&self) -> Session {
        Session {
            // `Source::new` has validated the filters.
            filters: self.source.filters().unwrap_or_default(),
            will: self.source.presence(false),
        }
    }

    fn online_presence(&self) -> Option<Outgoing> {
        self.source.presence(true)
    }

    fn requests(&self, recipients: Recipients<'_>) -> Result<Requests<'_>, TopicError> {
        let (mut clusters, mut broadcast) = (BTreeSet::new(), Vec::new());
        if recipients.all {
            clusters = self.store.clusters();
            if clusters.is_empty() {
                // Broadcast, so that a source that lost its state learns what the agents have.
                // Without a broadcast topic, no request is sent.
                let to_all = self.source.resync_requests("", StatusHashes::default());
                broadcast = to_all.unwrap_or_default();
            }
            clusters.extend(self.orphans.clusters());
        }
        clusters.extend(recipients.new_peers.iter().map(ClusterName::from));
        // One request per cluster, because a broadcast would expose every cluster's list to all
        // agents. A cluster without works gets an empty list, which requests everything.
        let max_bytes = recipients.max_bytes;
        let requests = clusters
            .into_iter()
            .flat_map(move |it| self.requests_to(it, max_bytes));
        Ok(Box::new(broadcast.into_iter().chain(requests)))
    }

    async fn handle(
        &self,
        delivery: &mut Delivery,
        outbox: &Outbox,
    ) -> Result<Handled, WriteError> {
        let message = delivery.take();
        let (fingerprint, evicts) = (Fingerprint::of(&message), message.has_flag(EVICTS));
        let digests = message.extension(DIGESTS).unwrap_or_default().to_owned();
        let result = match self.source.receive(&delivery.topic, message) {
            Ok(ToSource::Status { status_meta, .. })
                if status_meta.sequence_id.is_none() && !self.repeats.insert(fingerprint) =>
            {
                Ok("repeated")
            }
            Ok(ToSource::Status {
                resource,
                status_meta,
            }) => {
                self.handle_status(*resource, status_meta, evicts, outbox)
                    .await
            }
            Ok(ToSource::ResyncRequest { cluster, reported }) => {
                let digests = digests::read(&digests, &reported);
                self.answer_resync(&cluster, &reported, &digests, evicts, outbox)
                    .await;
                Ok("asked")
            }
            Ok(ToSource::Part) => Ok("part"),
            Ok(ToSource::Presence(presence)) => {
                // Statuses sent while we were offline are lost, so resync with a new agent. It
                // repeats its presence in response, which must not trigger another resync.
                if !presence.connected {
                    self.online().remove(&presence.cluster);
                    // The will of an old connection can arrive after the presence message of a new
                    // one. A resync makes a live agent announce itself again.
                    outbox.request_resync(&presence.cluster);
                } else if self.online().insert(presence.cluster.clone()) {
                    outbox.request_resync(&presence.cluster);
                }
                self.store.presence(presence).await;
                Ok("presence")
            }
            Err(dropped) => {
                let reason = dropped.reason();
                self.drop_log.record(reason, &delivery.topic, &dropped);
                Ok(reason)
            }
        };
        result.map(Handled::Done)
    }

    async fn encode(
        &self,
        uid: &str,
        entry: &OutboxEntry,
        refusal: Option<&str>,
    ) -> Encoded<C::Resource> {
        // A spec cannot be reduced, but a deletion can do without it.
        if refusal.is_some() {
            if !self.store.find(uid).is_some_and(|it| it.deleting) {
                return Encoded::Nothing;
            }
            let mut encoded = self.encode_change(uid, &Action::DeleteRequest, None).await;
            if let Encoded::Message(Outgoing { message, .. }, ..) = &mut encoded {
                message.payload.clear();
                message.content_type = None;
            }
            return encoded;
        }
        match entry {
            OutboxEntry::Forget {
                cluster,
                version,
                is_absent,
            } => {
                // Do not delete a resource that has since been added.
                if self.store.find(uid).is_some() {
                    return Encoded::Nothing;
                }
                let (id, version) = (uid.to_owned(), *version);
                match self.source.forget(
                    cluster,
                    &ResourceVersion {
                        id: id.into(),
                        version,
                    },
                ) {
                    Ok(mut outgoing) => {
                        if *is_absent {
                            outgoing.message.set_flag(ABSENT);
                        }
                        Encoded::Message(outgoing, "spec.delete_request", None)
                    }
                    Err(error) => Encoded::Unsendable(error.to_string()),
                }
            }
            OutboxEntry::Change(action) => self.encode_change(uid, action, None).await,
            OutboxEntry::Rewind { from } => {
                self.encode_change(uid, &Action::ResyncResponse, Some(*from))
                    .await
            }
        }
    }

    async fn on_sent(&self, resource: &C::Resource, outbox: &Outbox) {
        if self.store.sent(resource).await {
            outbox.request_resync(self.source.codec().cluster_of(resource));
        }
    }

    fn is_delivered(&self, uid: &str) -> bool {
        self.store.is_delivered(uid)
    }

    async fn unsendable(&self, uid: &str, reason: &str) {
        self.store.unsendable(uid, reason).await;
    }

    /// Resets presence, which is only valid for one connection.
    fn connected(&self, _: bool) {
        self.online().clear();
    }
}
