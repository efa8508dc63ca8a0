//! The protocol between sources and agents, without I/O.
//!
//! [`Source`] and [`Agent`] store no resources. The caller does, after rejecting stale events with
//! [`accepts_spec`] and [`accepts_status`].

mod accept;
mod agent;
mod parts;
mod source;

pub use accept::{accepts_spec, accepts_status};
pub use agent::{Agent, ToAgent};
pub use source::{Source, StatusMeta, ToSource};

use crate::resync::{Resource, ResourceVersion};
use crate::{
    Action, BindingError, DataType, Event, EventType, ExtensionError, Message, Stamp, SubResource,
    TopicError, TypeError,
};

/// A conversion between resources of one type and events.
pub trait Codec: Send + Sync + 'static {
    /// The resource type.
    type Resource: Resource + Send + Sync + 'static;
    /// The encoding and decoding error.
    type Error: std::error::Error + Send + Sync + 'static;

    /// Returns the data type of outgoing events.
    fn data_type(&self) -> DataType;
    /// Returns whether the codec can decode this data type.
    fn accepts(&self, data_type: &DataType) -> bool {
        *data_type == self.data_type()
    }
    /// Returns the destination cluster of a resource.
    fn cluster_of<'a>(&self, resource: &'a Self::Resource) -> &'a str;
    /// Returns the source of a resource that an agent has received.
    fn source_of<'a>(&self, resource: &'a Self::Resource) -> Option<&'a str>;
    /// Returns the hash of the status of a resource.
    fn status_hash(&self, resource: &Self::Resource) -> String;
    /// Returns whether the status confirms that the resource was deleted from its cluster.
    fn is_deleted(&self, resource: &Self::Resource) -> bool;
    /// Returns the sequence ID of the last status that the source received, if the resource carries
    /// it.
    fn last_sequence_id<'a>(&self, resource: &'a Self::Resource) -> Option<&'a str>;
    /// Encodes a spec event.
    ///
    /// # Errors
    ///
    /// Fails if the resource cannot be represented as an event.
    fn encode_spec(
        &self,
        stamp: Stamp,
        source: &str,
        action: Action,
        resource: &Self::Resource,
    ) -> Result<Event, Self::Error>;
    /// Encodes the deletion of a resource that the source does not have.
    fn encode_orphan(
        &self,
        stamp: Stamp,
        source: &str,
        cluster: &str,
        orphan: &ResourceVersion,
    ) -> Event;
    /// Decodes a spec event.
    ///
    /// # Errors
    ///
    /// Fails if the event does not contain a valid resource.
    fn decode_spec(&self, event: &Event) -> Result<Self::Resource, Self::Error>;
    /// Encodes a status event.
    ///
    /// # Errors
    ///
    /// Fails if the status cannot be represented as an event.
    fn encode_status(
        &self,
        stamp: Stamp,
        agent: &str,
        action: Action,
        sequence_id: &str,
        resource: &Self::Resource,
    ) -> Result<Event, Self::Error>;
    /// Like [`Self::encode_status`]. If `hash` is set, it is the result of [`Self::status_hash`].
    ///
    /// # Errors
    ///
    /// Fails if the status cannot be represented as an event.
    fn encode_hashed_status(
        &self,
        stamp: Stamp,
        agent: &str,
        action: Action,
        sequence_id: &str,
        resource: &Self::Resource,
        _hash: Option<String>,
    ) -> Result<Event, Self::Error> {
        self.encode_status(stamp, agent, action, sequence_id, resource)
    }
    /// Returns the resource with a smaller status, to send when the broker refuses the full one.
    /// The same input must give the same result, or every resync would look like a change.
    fn reduce_status(&self, _resource: &Self::Resource, _why: &str) -> Option<Self::Resource> {
        None
    }
    /// Decodes a status event.
    ///
    /// # Errors
    ///
    /// Fails if the event does not contain a valid status.
    fn decode_status(&self, event: &Event) -> Result<Self::Resource, Self::Error>;
}

/// A message to publish.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outgoing {
    /// The destination topic.
    pub topic: String,
    /// The message.
    pub message: Message,
}

/// A resource cannot be converted to a message.
#[derive(Debug, thiserror::Error)]
pub enum SendError<E: std::error::Error + 'static> {
    /// Encoding failed.
    #[error(transparent)]
    Codec(E),
    /// The event has no valid topic.
    #[error(transparent)]
    Topic(#[from] TopicError),
}

/// The reason why a received message was dropped. Other messages are unaffected.
#[derive(Debug, thiserror::Error)]
pub enum Dropped<E: std::error::Error + 'static> {
    /// The message is not a CloudEvent.
    #[error(transparent)]
    Binding(#[from] BindingError),
    /// The event type is invalid.
    #[error(transparent)]
    Type(#[from] TypeError),
    /// The codec does not support the data type.
    #[error("unsupported event data type {0}")]
    DataType(DataType),
    /// The event is of a kind that this side only sends.
    #[error("unsupported subresource {0}")]
    SubResource(SubResource),
    /// The event is addressed to another cluster or source.
    #[error("the event is for {0:?}")]
    WrongRecipient(String),
    /// The sender in the event does not match the topic.
    #[error("the event claims to be from {claimed:?} but arrived on the topic of {named:?}")]
    Imposter {
        /// The sender according to the event.
        claimed: String,
        /// The sender according to the topic.
        named: String,
    },
    /// An extension is missing or malformed.
    #[error(transparent)]
    Extension(#[from] ExtensionError),
    /// The payload of a resync request is invalid.
    #[error("failed to parse the resync request: {0}")]
    Request(String),
    /// Decoding failed.
    #[error(transparent)]
    Codec(E),
}

impl<E: std::error::Error> Dropped<E> {
    /// Returns the metric label value for this error.
    pub const fn reason(&self) -> &'static str {
        match self {
            Self::Binding(_) => "no_event",
            Self::Type(_) | Self::DataType(_) | Self::SubResource(_) => "type",
            Self::WrongRecipient(_) => "elsewhere",
            Self::Imposter { .. } => "imposter",
            Self::Extension(_) => "extension",
            Self::Request(_) => "request",
            Self::Codec(_) => "payload",
        }
    }
}

/// A generator of stamps: [`Stamp::now`], unless a test needs fixed values.
pub type StampFn = fn() -> Stamp;

impl<E: std::error::Error> From<crate::presence::ReadError> for Dropped<E> {
    fn from(error: crate::presence::ReadError) -> Self {
        match error {
            crate::presence::ReadError::Type(error) => Self::Type(error),
            crate::presence::ReadError::Extension(error) => Self::Extension(error),
        }
    }
}

fn accepted_type<C: Codec>(codec: &C, event: &Event) -> Result<EventType, Dropped<C::Error>> {
    let event_type = event.event_type()?;
    if codec.accepts(&event_type.data_type) {
        Ok(event_type)
    } else {
        Err(Dropped::DataType(event_type.data_type))
    }
}

fn parse_request<T: serde::de::DeserializeOwned, E: std::error::Error>(
    event: &Event,
) -> Result<T, Dropped<E>> {
    // The enhancement proposal lets an agent send an empty payload for an empty list.
    let data: &[u8] = if event.data.is_empty() {
        b"{}"
    } else {
        &event.data
    };
    crate::event::from_json(data).map_err(|error| Dropped::Request(error.to_string()))
}
