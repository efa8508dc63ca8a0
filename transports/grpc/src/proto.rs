//! The messages of the protobuf package `io.cloudevents.v1`, as sdk-go has it.

use bytes::Bytes;
use muster_cloudevents::Stamp;

/// The name of the service.
pub const SERVICE: &str = "io.cloudevents.v1.CloudEventService";
/// The unary method that sends one event.
pub const PUBLISH: &str = "/io.cloudevents.v1.CloudEventService/Publish";
/// The method that streams events to a client.
pub const SUBSCRIBE: &str = "/io.cloudevents.v1.CloudEventService/Subscribe";

/// The event type that only shows that a stream is alive.
pub const HEARTBEAT: &str = "io.open-cluster-management.cloudevents.heartbeat";
/// The size limit of a peer that announces none, in bytes. This is grpc-go's default.
pub const DEFAULT_MAX_BYTES: usize = 4 << 20;

/// Headers of a subscription.
pub mod header {
    /// Identifies the subscription. sdk-go's client fails without it.
    pub const SUBSCRIPTION_ID: &str = "subscription-id";
    /// The largest message that the sender of the header accepts, in bytes. Only muster sends it,
    /// in both directions.
    pub const MAX_BYTES: &str = "muster-max-message-bytes";
    /// The server's heartbeat interval in milliseconds. Only muster sends it.
    pub const HEARTBEAT_MILLIS: &str = "muster-heartbeat-millis";
}

/// The request of `Publish`.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PublishRequest {
    /// The event.
    #[prost(message, optional, tag = "1")]
    pub event: Option<CloudEvent>,
}

/// The request of `Subscribe`. An agent names its cluster, and a source names itself.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SubscriptionRequest {
    /// The source ID.
    #[prost(string, tag = "1")]
    pub source: String,
    /// The cluster name.
    #[prost(string, tag = "2")]
    pub cluster_name: String,
    /// The data type of the events.
    #[prost(string, tag = "3")]
    pub data_type: String,
}

/// An event. Data in the fields `text_data` and `proto_data` is ignored, as in sdk-go.
#[derive(Clone, PartialEq, prost::Message)]
pub struct CloudEvent {
    /// The event ID.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The sender.
    #[prost(string, tag = "2")]
    pub source: String,
    /// The version of CloudEvents.
    #[prost(string, tag = "3")]
    pub spec_version: String,
    /// The event type.
    #[prost(string, tag = "4")]
    pub kind: String,
    /// The other attributes and the extensions. On the wire, a list of entries is a map.
    #[prost(message, repeated, tag = "5")]
    pub attributes: Vec<Attribute>,
    /// The data.
    #[prost(bytes = "bytes", tag = "6")]
    pub binary_data: Bytes,
}

impl CloudEvent {
    /// Creates a heartbeat.
    pub fn heartbeat() -> Self {
        Self {
            id: Stamp::now().id,
            spec_version: "1.0".to_owned(),
            kind: HEARTBEAT.to_owned(),
            ..Self::default()
        }
    }

    /// Returns the value of an attribute. If it is repeated, the last one counts.
    pub fn attribute(&self, key: &str) -> Option<&Value> {
        let found = self.attributes.iter().rfind(|it| it.key == key)?;
        found.value.as_ref()?.value.as_ref()
    }
}

/// An entry of the attribute map.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Attribute {
    /// The name, with the prefix `ce-` except for `contenttype`.
    #[prost(string, tag = "1")]
    pub key: String,
    /// The value.
    #[prost(message, optional, tag = "2")]
    pub value: Option<AttributeValue>,
}

/// The message around a [`Value`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct AttributeValue {
    /// The value.
    #[prost(oneof = "Value", tags = "1, 2, 3, 4, 5, 6, 7")]
    pub value: Option<Value>,
}

/// The value of an attribute.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Value {
    /// A boolean.
    #[prost(bool, tag = "1")]
    Boolean(bool),
    /// An integer.
    #[prost(int32, tag = "2")]
    Integer(i32),
    /// A string.
    #[prost(string, tag = "3")]
    Text(String),
    /// Bytes.
    #[prost(bytes, tag = "4")]
    Bytes(Vec<u8>),
    /// An absolute URI.
    #[prost(string, tag = "5")]
    Uri(String),
    /// A URI reference.
    #[prost(string, tag = "6")]
    UriRef(String),
    /// A point in time.
    #[prost(message, tag = "7")]
    Time(Time),
}

/// A `google.protobuf.Timestamp`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Time {
    /// Seconds since the Unix epoch.
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    /// Nanoseconds within that second.
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}
