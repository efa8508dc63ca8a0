//! An event: its attributes, its extensions and its data.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use jiff::Timestamp;

use crate::{EventType, Extensions};

/// Room for all attributes of a status event, which has the most.
const USUAL_ATTRIBUTES: usize = 13;

/// Names of the extensions.
pub mod extension {
    /// The cluster name. Set on every event, and empty when addressing all clusters.
    pub const CLUSTER_NAME: &str = "clustername";
    /// The source that owns the resource. Set on every event, and empty when that source is the
    /// sender or when addressing all sources.
    pub const ORIGINAL_SOURCE: &str = "originalsource";
    /// The UID of the resource.
    pub const RESOURCE_ID: &str = "resourceid";
    /// The spec version.
    pub const RESOURCE_VERSION: &str = "resourceversion";
    /// The agent's version that a spec replaces, although it is lower. A source that was restored
    /// from a backup sends it. Only muster has this extension.
    pub const REPLACES_VERSION: &str = "replacesversion";
    /// A digest of the spec, which an agent repeats in its statuses. It tells apart two specs that
    /// have one version because of a restore. Only muster has this extension.
    pub const SPEC_DIGEST: &str = "specdigest";
    /// The last restore of a work. Only muster has this extension.
    pub const EPOCH: &str = "epoch";
    /// Set on a deletion that is to run no hooks. Only muster has this extension.
    pub const NO_HOOKS: &str = "nohooks";
    /// Set by an agent that evicts by itself what its source does not have. Only muster has this
    /// extension.
    pub const EVICTS: &str = "evicts";
    /// The digests of an agent's copies, in the order of its spec resync request, with eight hex
    /// digits each. Only muster has this extension.
    pub const DIGESTS: &str = "digests";
    /// Set on the deletion of an orphan for such an agent: the source does not have the resource,
    /// but nobody has deleted it. Only muster has this extension.
    pub const ABSENT: &str = "absent";
    /// The time at which deletion was requested. Marks a deletion regardless of the action.
    pub const DELETION_TIMESTAMP: &str = "deletiontimestamp";
    /// The ID that orders status updates.
    pub const SEQUENCE_ID: &str = "sequenceid";
    /// The hash of a status.
    pub const STATUS_HASH: &str = "statushash";
    /// The metadata of the resource as JSON.
    pub const METADATA: &str = "metadata";
    /// Log correlation annotations as JSON.
    pub const LOG_TRACING: &str = "logtracing";
    /// The ID shared by the parts of a spec resync request that is too large for one message.
    pub const RESYNC_ID: &str = "resyncid";
    /// The part number and count of a spec or status resync request, such as `1/3`.
    pub const RESYNC_PART: &str = "resyncpart";
    /// The W3C Trace Context of the event.
    pub const TRACE_PARENT: &str = "traceparent";
    /// Vendor-specific trace data.
    pub const TRACE_STATE: &str = "tracestate";
}

/// The content type of event data.
pub const JSON: &str = "application/json";

/// The ID and time of an event. Passed in so that encoding is deterministic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stamp {
    /// The event ID.
    pub id: String,
    /// The creation time.
    pub time: Timestamp,
}

impl Stamp {
    /// Creates a stamp with a random ID and the current time.
    pub fn now() -> Self {
        Self {
            // `Uuid::new_v4` would make a system call.
            id: uuid::Builder::from_random_bytes(rand::random())
                .into_uuid()
                .to_string(),
            time: Timestamp::now(),
        }
    }
}

/// A CloudEvent. Extension values are strings, as on the wire.
///
/// ```
/// # use muster_cloudevents::{Event, EventType, Message, Stamp};
/// let event_type: EventType = "org.example.v1.counters.spec.create_request".parse()?;
/// let event = Event::new(Stamp::now(), "hub", &event_type).with_json("7");
/// assert_eq!(Event::try_from(Message::from(&event))?, event);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, PartialEq, Eq)]
pub struct Event {
    /// The event ID. Not always unique: some senders use one ID for all events of a resource.
    pub id: String,
    /// The ID of the sending source or agent.
    pub source: String,
    /// The unparsed event type. See [`Event::event_type`].
    pub kind: String,
    /// The creation time in RFC 3339 format.
    pub time: Option<String>,
    /// The content type of the data.
    pub content_type: Option<String>,
    /// The extension attributes.
    pub extensions: Extensions,
    /// The payload, which may be empty.
    pub data: Bytes,
}

/// Omits the metadata and shows only the length of the data, which may contain Secrets.
impl fmt::Debug for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut extensions = self.extensions.to_map();
        extensions.remove(extension::METADATA);
        f.debug_struct("Event")
            .field("id", &self.id)
            .field("source", &self.source)
            .field("kind", &self.kind)
            .field("extensions", &extensions)
            .field("bytes", &self.data.len())
            .finish_non_exhaustive()
    }
}

/// An extension is missing or malformed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ExtensionError {
    /// A required extension is missing.
    #[error("the event has no extension {0}")]
    Missing(&'static str),
    /// The value cannot be parsed.
    #[error("the extension {name} is {value:?}, expected {expected}")]
    Malformed {
        /// The extension name.
        name: &'static str,
        /// Its value.
        value: String,
        /// The expected format.
        expected: &'static str,
    },
}

impl Event {
    /// Creates an event without extensions or data.
    pub fn new(stamp: Stamp, source: impl Into<String>, event_type: &EventType) -> Self {
        Self {
            id: stamp.id,
            source: source.into(),
            kind: event_type.name(),
            time: Some(stamp.time.to_string()),
            content_type: None,
            extensions: Extensions::from_properties(Vec::with_capacity(USUAL_ATTRIBUTES)),
            data: Bytes::new(),
        }
    }

    /// Sets an extension.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.extensions.insert(name, value);
        self
    }

    /// Sets JSON data.
    #[must_use]
    pub fn with_json(mut self, data: impl Into<Bytes>) -> Self {
        self.content_type = Some(JSON.to_owned());
        self.data = data.into();
        self
    }

    /// Parses the event type.
    ///
    /// # Errors
    ///
    /// Fails if the type is malformed.
    pub fn event_type(&self) -> Result<EventType, crate::TypeError> {
        self.kind.parse()
    }

    /// Returns the value of an extension.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.extensions.get(name)
    }

    /// Returns the value of a required extension, which may be empty.
    ///
    /// # Errors
    ///
    /// Fails if the extension is missing.
    pub fn require(&self, name: &'static str) -> Result<&str, ExtensionError> {
        self.get(name).ok_or(ExtensionError::Missing(name))
    }

    /// Parses a required extension as an integer.
    ///
    /// # Errors
    ///
    /// Fails if the extension is missing or not an integer.
    pub fn require_integer(&self, name: &'static str) -> Result<i64, ExtensionError> {
        parsed(name, self.require(name)?, "an integer")
    }

    /// Parses an optional extension as a timestamp.
    ///
    /// # Errors
    ///
    /// Fails if the value is not in RFC 3339 format.
    pub fn time_of(&self, name: &'static str) -> Result<Option<Timestamp>, ExtensionError> {
        let text = self.get(name);
        text.map(|text| parsed(name, text, "a time in RFC 3339"))
            .transpose()
    }
}

/// Parses event data. Checking the encoding at once is faster than string by string, which gives
/// the better error.
pub(crate) fn from_json<T: serde::de::DeserializeOwned>(data: &[u8]) -> serde_json::Result<T> {
    match str::from_utf8(data) {
        Ok(text) => serde_json::from_str(text),
        Err(_) => serde_json::from_slice(data),
    }
}

fn parsed<T: FromStr>(
    name: &'static str,
    text: &str,
    expected: &'static str,
) -> Result<T, ExtensionError> {
    text.parse().map_err(|_| ExtensionError::Malformed {
        name,
        value: text.to_owned(),
        expected,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Action, DataType, SubResource};

    fn event() -> Event {
        let kind = EventType::new(
            DataType::new("g", "v1", "things"),
            SubResource::Spec,
            Action::CreateRequest,
        );
        let stamp = Stamp {
            id: "1".to_owned(),
            time: "2026-01-02T03:04:05.5Z".parse().unwrap(),
        };
        Event::new(stamp, "me", &kind)
    }

    #[test]
    fn extensions_are_parsed_by_type() {
        let event = event()
            .with("resourceversion", "12")
            .with("clustername", "")
            .with("deletiontimestamp", "1985-04-12T23:20:50.52Z");
        assert_eq!(event.time.as_deref(), Some("2026-01-02T03:04:05.5Z"));
        assert_eq!(event.require_integer("resourceversion"), Ok(12));
        assert_eq!(event.require("clustername"), Ok(""));
        let deleted = event.time_of("deletiontimestamp").unwrap();
        assert_eq!(deleted, Some("1985-04-12T23:20:50.52Z".parse().unwrap()));
        assert_eq!(event.time_of("other"), Ok(None));
    }

    #[test]
    fn errors_name_the_invalid_extension() {
        let event = event().with("resourceversion", "x").with("time", "noon");
        let error = |error: ExtensionError| error.to_string();
        assert_eq!(
            error(event.require("resourceid").unwrap_err()),
            "the event has no extension resourceid"
        );
        assert_eq!(
            error(event.require_integer("resourceversion").unwrap_err()),
            "the extension resourceversion is \"x\", expected an integer"
        );
        assert!(error(event.time_of("time").unwrap_err()).contains("RFC 3339"));
    }

    #[test]
    fn debug_output_omits_data_and_metadata() {
        let event = event()
            .with("metadata", "hunter2")
            .with_json(&b"{\"password\":\"hunter2\"}"[..]);
        let text = format!("{event:?}");
        assert!(!text.contains("hunter2"), "{text}");
        assert!(text.contains("bytes: 22"), "{text}");
    }

    #[test]
    fn stamps_differ() {
        assert_ne!(Stamp::now().id, Stamp::now().id);
    }
}
