//! The source side of the protocol.

use std::sync::{Mutex, PoisonError};

use muster_api::{ClusterName, SourceId};

use super::parts::Parts;
use super::{Codec, Dropped, Outgoing, SendError, StampFn, accepted_type, parse_request};
use crate::event::extension::{
    CLUSTER_NAME, ORIGINAL_SOURCE, REPLACES_VERSION, RESYNC_ID, RESYNC_PART, SEQUENCE_ID,
    STATUS_HASH,
};
use crate::presence::{Presence, SourcePresence};
use crate::resync::{ResourceVersion, ResourceVersions, StatusHashes, split_hashes};
use crate::{Action, Dialect, Event, EventType, Message, Stamp, SubResource, TopicError};

/// Maximum payload size of a status resync request: the lowest message limit among common brokers,
/// minus overhead.
const MAX_REQUEST_BYTES: usize = 120 * 1024;

/// The message encoder and decoder of a source.
///
/// ```
/// # use muster_cloudevents::document::{Document, DocumentCodec};
/// # use muster_cloudevents::{Action, DataType, Dialect, Source};
/// let codec = DocumentCodec::<u32, u32>::new(DataType::new("org.example", "v1", "counters"));
/// let source = Source::new("hub", Dialect::Enhancement, codec)?;
/// let outgoing = source.send(Action::CreateRequest, &Document::new("a", "edge", 7))?;
/// assert_eq!(outgoing.topic, "/sources/hub/clusters/edge/spec");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Source<C> {
    id: SourceId,
    dialect: Dialect,
    codec: C,
    stamps: StampFn,
    presence: bool,
    parts: Mutex<Parts>,
}

impl<C> std::fmt::Debug for Source<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Source")
            .field("id", &self.id)
            .field("dialect", &self.dialect)
            .finish_non_exhaustive()
    }
}

/// Metadata of a status event. The enhancement proposal has no sequence ID or hash.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StatusMeta {
    /// The ID that orders status updates.
    pub sequence_id: Option<String>,
    /// The status hash computed by the agent.
    pub hash: Option<String>,
    /// Whether the status is a resync response.
    pub is_resync_response: bool,
}

/// A decoded message for a source.
#[derive(Debug, PartialEq, Eq)]
pub enum ToSource<T> {
    /// The status of a resource.
    Status {
        /// The resource.
        resource: Box<T>,
        /// The metadata of the status event.
        status_meta: StatusMeta,
    },
    /// A spec resync request. See [`answer_specs`](crate::resync::answer_specs).
    ResyncRequest {
        /// The cluster of the agent.
        cluster: ClusterName,
        /// The versions that the agent has.
        reported: ResourceVersions,
    },
    /// A part of a resync request that is still incomplete.
    Part,
    /// An agent went online or offline.
    Presence(Presence),
}

impl<C: Codec> Source<C> {
    /// Creates a source.
    ///
    /// # Errors
    ///
    /// Fails if the ID is not valid in a topic, or the topics name another source.
    pub fn new(id: impl Into<SourceId>, dialect: Dialect, codec: C) -> Result<Self, TopicError> {
        let id = id.into();
        dialect.source_filters(&id)?;
        Ok(Self {
            id,
            dialect,
            codec,
            stamps: Stamp::now,
            presence: true,
            parts: Mutex::default(),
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

    /// Returns the source ID.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the codec.
    pub const fn codec(&self) -> &C {
        &self.codec
    }

    /// Returns the topic filters to subscribe to.
    ///
    /// # Errors
    ///
    /// Fails if the ID does not match the topics, which [`Source::new`] has already ruled out.
    pub fn filters(&self) -> Result<Vec<String>, TopicError> {
        let mut filters = self.dialect.source_filters(&self.id)?;
        if self.presence {
            filters.extend(self.dialect.agent_presence_filter());
        }
        Ok(filters)
    }

    fn outgoing(&self, event: Event) -> Result<Outgoing, TopicError> {
        Ok(Outgoing {
            topic: self.dialect.source_topic(&self.id, &event)?,
            message: event.into(),
        })
    }

    /// Builds the message that sends a resource to its agent.
    ///
    /// # Errors
    ///
    /// Fails if the resource cannot be encoded or its cluster has no valid topic.
    pub fn send(
        &self,
        action: Action,
        resource: &C::Resource,
    ) -> Result<Outgoing, SendError<C::Error>> {
        let stamp = (self.stamps)();
        let event = self.codec.encode_spec(stamp, &self.id, action, resource);
        Ok(self.outgoing(event.map_err(SendError::Codec)?)?)
    }

    /// Builds the message that takes an agent back from version `from` to a lower one.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::send`].
    pub fn rewind(
        &self,
        from: i64,
        resource: &C::Resource,
    ) -> Result<Outgoing, SendError<C::Error>> {
        let (stamp, action) = ((self.stamps)(), Action::ResyncResponse);
        let event = self.codec.encode_spec(stamp, &self.id, action, resource);
        let event = event.map_err(SendError::Codec)?;
        Ok(self.outgoing(event.with(REPLACES_VERSION, from.to_string()))?)
    }

    /// Builds the message that deletes an orphan from a cluster.
    ///
    /// # Errors
    ///
    /// Fails if the cluster has no valid topic.
    pub fn forget(&self, cluster: &str, orphan: &ResourceVersion) -> Result<Outgoing, TopicError> {
        let stamp = (self.stamps)();
        self.outgoing(self.codec.encode_orphan(stamp, &self.id, cluster, orphan))
    }

    /// Builds the messages that request statuses that differ from `known`. An empty `cluster`
    /// addresses all clusters, and an empty `known` requests all statuses. Send them after every
    /// subscription.
    ///
    /// # Errors
    ///
    /// Fails if the request has no valid topic.
    pub fn resync_requests(
        &self,
        cluster: &str,
        known: StatusHashes,
    ) -> Result<Vec<Outgoing>, TopicError> {
        self.resync_parts(cluster.into(), known, usize::MAX)
            .collect()
    }

    /// Like [`Self::resync_requests`], but encodes each message when it is needed.
    pub(crate) fn resync_parts(
        &self,
        cluster: ClusterName,
        known: StatusHashes,
        max_bytes: usize,
    ) -> impl Iterator<Item = Result<Outgoing, TopicError>> {
        let event_type = EventType::new(
            self.codec.data_type(),
            SubResource::Status,
            Action::ResyncRequest,
        );
        let parts = split_hashes(known, max_bytes.min(MAX_REQUEST_BYTES));
        let total = parts.len();
        parts.into_iter().zip(1..).map(move |(part, number)| {
            // Serializing strings cannot fail.
            let data = serde_json::to_vec(&part).unwrap_or_default();
            let mut event = Event::new((self.stamps)(), &*self.id, &event_type)
                .with(CLUSTER_NAME, &*cluster)
                .with(ORIGINAL_SOURCE, "")
                .with_json(data);
            if total > 1 {
                event = event.with(RESYNC_PART, format!("{number}/{total}"));
            }
            self.outgoing(event)
        })
    }

    /// Builds a presence message. Returns `None` if presence is disabled or has no topic.
    pub fn presence(&self, connected: bool) -> Option<Outgoing> {
        if !self.presence {
            return None;
        }
        let event = SourcePresence { connected }.event((self.stamps)(), &self.id);
        Some(Outgoing {
            topic: self.dialect.source_presence_topic(&self.id)?,
            message: (&event).into(),
        })
    }

    /// Decodes a message and checks that its cluster matches the topic. The broker is responsible
    /// for authorizing publishers.
    ///
    /// # Errors
    ///
    /// Fails if the message is invalid or not addressed to this source.
    pub fn receive(
        &self,
        topic: &str,
        message: Message,
    ) -> Result<ToSource<C::Resource>, Dropped<C::Error>> {
        let mut event = Event::try_from(message)?;
        if let (_, Some(named)) = self.dialect.names(topic) {
            let claimed = event.get(CLUSTER_NAME).unwrap_or_default();
            if !claimed.is_empty() && claimed != named {
                return Err(Dropped::Imposter {
                    claimed: claimed.to_owned(),
                    named: named.to_owned(),
                });
            }
            // The enhancement proposal names the cluster in the topic only.
            if claimed != named || named.is_empty() {
                event = event.with(CLUSTER_NAME, named);
            }
        }
        let recipient = event.get(ORIGINAL_SOURCE).unwrap_or_default();
        if !recipient.is_empty() && recipient != self.id {
            return Err(Dropped::WrongRecipient(recipient.to_owned()));
        }
        if let Some(presence) = Presence::read(&event)? {
            return Ok(ToSource::Presence(presence));
        }
        let event_type = accepted_type(&self.codec, &event)?;
        match (event_type.sub_resource, event_type.is_resync_request()) {
            (SubResource::Status, false) => {
                let resource = self.codec.decode_status(&event).map_err(Dropped::Codec)?;
                let mut text = |name| event.extensions.remove(name);
                Ok(ToSource::Status {
                    resource: Box::new(resource),
                    status_meta: StatusMeta {
                        sequence_id: text(SEQUENCE_ID),
                        hash: text(STATUS_HASH),
                        is_resync_response: event_type.action == Action::ResyncResponse,
                    },
                })
            }
            (SubResource::Spec, true) => self.receive_resync_request(&event),
            (sub_resource, _) => Err(Dropped::SubResource(sub_resource)),
        }
    }

    /// Decodes a spec resync request, or a part of one.
    fn receive_resync_request(
        &self,
        event: &Event,
    ) -> Result<ToSource<C::Resource>, Dropped<C::Error>> {
        let cluster = event.require(CLUSTER_NAME)?.to_owned();
        let reported = parse_request(event)?;
        let Some(part) = event.get(RESYNC_PART) else {
            return Ok(ToSource::ResyncRequest {
                cluster: cluster.into(),
                reported,
            });
        };
        let id = event.require(RESYNC_ID)?;
        let mut parts = self.parts.lock().unwrap_or_else(PoisonError::into_inner);
        match parts.add(&cluster, id, part, reported) {
            Ok(Some(reported)) => Ok(ToSource::ResyncRequest {
                cluster: cluster.into(),
                reported,
            }),
            Ok(None) => Ok(ToSource::Part),
            Err(error) => Err(Dropped::Extension(error)),
        }
    }
}
