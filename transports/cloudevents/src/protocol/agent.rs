//! The agent side of the protocol.

use std::sync::{Mutex, PoisonError};

use muster_api::{ClusterName, SourceId};

use super::{Codec, Dropped, Outgoing, SendError, StampFn, accepted_type, parse_request};
use crate::event::extension::{
    CLUSTER_NAME, ORIGINAL_SOURCE, REPLACES_VERSION, RESYNC_ID, RESYNC_PART,
};
use crate::presence::{Presence, SourcePresence};
use crate::resync::{ResourceVersions, StatusHashes, encode_versions, split_versions};
use crate::sequence::Sequence;
use crate::{Action, Dialect, Event, EventType, Message, Stamp, SubResource, TopicError};

/// Payload size above which a spec resync request is split. It is high because some sources cannot
/// reassemble parts. Brokers configured as sdk-go recommends accept 512,000 bytes.
const MAX_REQUEST_BYTES: usize = 480_000;

/// The message encoder and decoder of a cluster's agent.
///
/// ```
/// # use muster_cloudevents::{Agent, DataType, Dialect};
/// # use muster_cloudevents::{document::DocumentCodec, resync::ResourceVersions};
/// let codec = DocumentCodec::<u32, u32>::new(DataType::new("org.example", "v1", "counters"));
/// let agent = Agent::new("edge-agent", "edge", Dialect::Enhancement, codec)?;
/// let requests = agent.resync_requests(&ResourceVersions::default())?;
/// assert_eq!(requests[0].topic, "/sources/clusters/edge/specresync");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Agent<C> {
    id: String,
    cluster: ClusterName,
    dialect: Dialect,
    codec: C,
    stamps: StampFn,
    presence: bool,
    sequence: Mutex<Sequence>,
    reserve: Option<Reserve>,
}

/// A callback that persists the highest reserved sequence ID across restarts.
type Reserve = Box<dyn Fn(&str) + Send + Sync>;

/// The time span of sequence IDs reserved at once, which limits how often they are persisted.
const RESERVED_MILLIS: i64 = 60_000;

impl<C> std::fmt::Debug for Agent<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Agent")
            .field("id", &self.id)
            .field("cluster", &self.cluster)
            .field("dialect", &self.dialect)
            .finish_non_exhaustive()
    }
}

/// A decoded message for an agent.
#[derive(Debug, PartialEq, Eq)]
pub enum ToAgent<T> {
    /// A spec or a deletion request.
    Spec(Box<T>),
    /// A spec from a source that has lost later ones.
    Rewind {
        /// The resource.
        resource: Box<T>,
        /// The version that it replaces.
        from: i64,
    },
    /// A status resync request. See [`answer_statuses`](crate::resync::answer_statuses).
    ResyncRequest {
        /// The requesting source. The response must only contain its own resources.
        source: SourceId,
        /// The status hashes that the source has.
        known: StatusHashes,
        /// Whether this is a later part of a request that was too large for one message.
        is_continuation: bool,
    },
    /// A muster source went online or offline.
    Presence(SourcePresence),
}

impl<C: Codec> Agent<C> {
    /// Creates the agent of a cluster.
    ///
    /// # Errors
    ///
    /// Fails if the cluster name is not valid in a topic.
    pub fn new(
        id: impl Into<String>,
        cluster: impl Into<ClusterName>,
        dialect: Dialect,
        codec: C,
    ) -> Result<Self, TopicError> {
        let cluster = cluster.into();
        dialect.agent_filters(&cluster)?;
        Ok(Self {
            id: id.into(),
            cluster,
            dialect,
            codec,
            stamps: Stamp::now,
            presence: true,
            sequence: Mutex::new(Sequence::new()),
            reserve: None,
        })
    }

    /// Disables presence, for brokers whose topic rules do not allow it.
    #[must_use]
    pub fn without_presence(self) -> Self {
        Self {
            presence: false,
            ..self
        }
    }

    /// Sets the generator of event IDs and times.
    #[must_use]
    pub fn with_stamps(self, stamps: StampFn) -> Self {
        Self { stamps, ..self }
    }

    /// Sets a callback that receives an upper bound on upcoming sequence IDs, at most once a
    /// minute. Pass it to [`begin_after`](Self::begin_after) after a restart, so that IDs keep
    /// increasing regardless of the clock.
    #[must_use]
    pub fn on_reserve(self, reserve: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self {
            reserve: Some(Box::new(reserve)),
            ..self
        }
    }

    /// Returns the cluster name.
    pub fn cluster(&self) -> &str {
        &self.cluster
    }

    /// Returns the codec.
    pub const fn codec(&self) -> &C {
        &self.codec
    }

    /// Returns the source, if the topics allow only one.
    pub fn only_source(&self) -> Option<&str> {
        self.dialect.only_source()
    }

    /// Returns the topic filters to subscribe to.
    ///
    /// # Errors
    ///
    /// Fails if the cluster name is invalid, which [`Agent::new`] has already ruled out.
    pub fn filters(&self) -> Result<Vec<String>, TopicError> {
        let mut filters = self.dialect.agent_filters(&self.cluster)?;
        if self.presence {
            filters.extend(self.dialect.source_presence_filter());
        }
        Ok(filters)
    }

    /// Continues the sequence after a previously used ID. See [`Sequence::begin_after`].
    pub fn begin_after(&self, sequence_id: &str) {
        self.sequence().begin_after(sequence_id);
    }

    /// Allocates the next sequence ID. Call it before reading the status, so that an older status
    /// never gets a newer ID.
    pub fn next_sequence_id(&self) -> String {
        let now = (self.stamps)().time.as_millisecond();
        let mut sequence = self.sequence();
        let id = sequence.next(now);
        if let Some(reserve) = &self.reserve
            && let Some(until) = sequence.reserve(RESERVED_MILLIS)
        {
            reserve(&until);
        }
        id
    }

    fn sequence(&self) -> std::sync::MutexGuard<'_, Sequence> {
        self.sequence.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn outgoing(&self, event: Event) -> Result<Outgoing, TopicError> {
        Ok(Outgoing {
            topic: self.dialect.agent_topic(&self.cluster, &event)?,
            message: event.into(),
        })
    }

    /// Builds the message that sends a resource's status to its source.
    ///
    /// # Errors
    ///
    /// Fails if the status cannot be encoded or its source has no valid topic.
    pub fn send(
        &self,
        action: Action,
        sequence_id: &str,
        resource: &C::Resource,
    ) -> Result<Outgoing, SendError<C::Error>> {
        self.send_hashed(action, sequence_id, resource, None)
    }

    /// Like [`Self::send`], for a status whose hash may be known.
    pub(crate) fn send_hashed(
        &self,
        action: Action,
        sequence_id: &str,
        resource: &C::Resource,
        hash: Option<String>,
    ) -> Result<Outgoing, SendError<C::Error>> {
        let (stamp, codec) = ((self.stamps)(), &self.codec);
        let event =
            codec.encode_hashed_status(stamp, &self.id, action, sequence_id, resource, hash);
        Ok(self.outgoing(event.map_err(SendError::Codec)?)?)
    }

    /// Builds the messages that request newer specs from all sources. Send them after every
    /// subscription.
    ///
    /// # Errors
    ///
    /// Fails if the request has no valid topic.
    pub fn resync_requests(&self, own: &ResourceVersions) -> Result<Vec<Outgoing>, TopicError> {
        self.resync_parts(own, usize::MAX)
    }

    /// Like [`Self::resync_requests`], with payloads of at most `max_bytes`.
    pub(crate) fn resync_parts(
        &self,
        own: &ResourceVersions,
        max_bytes: usize,
    ) -> Result<Vec<Outgoing>, TopicError> {
        let event_type = EventType::new(
            self.codec.data_type(),
            SubResource::Spec,
            Action::ResyncRequest,
        );
        let parts = split_versions(own, max_bytes.min(MAX_REQUEST_BYTES));
        let (total, id) = (parts.len(), (self.stamps)().id);
        parts
            .iter()
            .zip(1..)
            .map(|(part, number)| {
                let mut event = Event::new((self.stamps)(), &*self.id, &event_type)
                    .with(CLUSTER_NAME, &*self.cluster)
                    .with(ORIGINAL_SOURCE, "")
                    .with_json(encode_versions(part));
                if total > 1 {
                    event = event
                        .with(RESYNC_ID, &*id)
                        .with(RESYNC_PART, format!("{number}/{total}"));
                }
                self.outgoing(event)
            })
            .collect()
    }

    /// Builds a presence message. Returns `None` if presence is disabled or has no topic.
    pub fn presence(&self, connected: bool) -> Option<Outgoing> {
        if !self.presence {
            return None;
        }
        let presence = Presence {
            cluster: self.cluster.clone(),
            connected,
        };
        let event = presence.event((self.stamps)(), &self.id);
        Some(Outgoing {
            topic: self.dialect.presence_topic(&self.cluster)?,
            message: (&event).into(),
        })
    }

    /// Decodes a message and checks that its source matches the topic. The broker is responsible
    /// for authorizing publishers.
    ///
    /// # Errors
    ///
    /// Fails if the message is invalid or not addressed to this agent.
    pub fn receive(
        &self,
        topic: &str,
        message: Message,
    ) -> Result<ToAgent<C::Resource>, Dropped<C::Error>> {
        let mut event = Event::try_from(message)?;
        if let (Some(named), _) = self.dialect.names(topic)
            && event.source != named
        {
            return Err(Dropped::Imposter {
                claimed: event.source,
                named: named.to_owned(),
            });
        }
        if let Some(presence) = SourcePresence::read(&event)? {
            return Ok(ToAgent::Presence(presence));
        }
        let event_type = accepted_type(&self.codec, &event)?;
        // The enhancement proposal names the cluster in the topic only.
        let recipient = match &self.dialect {
            Dialect::SdkGo(_) => event.require(CLUSTER_NAME)?,
            Dialect::Enhancement => event.get(CLUSTER_NAME).unwrap_or_default(),
        };
        if !recipient.is_empty() && recipient != self.cluster {
            return Err(Dropped::WrongRecipient(recipient.to_owned()));
        }
        match (event_type.sub_resource, event_type.is_resync_request()) {
            (SubResource::Spec, false) => {
                // Our subscription only matches this cluster's topic.
                if self.dialect == Dialect::Enhancement {
                    event.extensions.insert(CLUSTER_NAME, &*self.cluster);
                }
                let resource = self.codec.decode_spec(&event).map_err(Dropped::Codec)?;
                let resource = Box::new(resource);
                if event.get(REPLACES_VERSION).is_none() {
                    return Ok(ToAgent::Spec(resource));
                }
                let from = event.require_integer(REPLACES_VERSION)?;
                Ok(ToAgent::Rewind { resource, from })
            }
            (SubResource::Status, true) => Ok(ToAgent::ResyncRequest {
                known: parse_request(&event)?,
                is_continuation: event
                    .get(RESYNC_PART)
                    .is_some_and(|part| !part.starts_with("1/")),
                source: event.source.into(),
            }),
            (sub_resource, _) => Err(Dropped::SubResource(sub_resource)),
        }
    }
}
