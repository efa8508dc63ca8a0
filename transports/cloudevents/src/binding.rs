//! The mapping between events and MQTT 5 messages.
//!
//! Events are sent in binary mode. The payload is the data, and attributes are user properties with
//! the prefix `ce-`, except for the content type, which has its own property. Structured mode (one
//! JSON document) is also accepted. Property order is ignored, because Go's maps are unordered.
//!
//! ```
//! use muster_cloudevents::presence::SourcePresence;
//! use muster_cloudevents::{Message, Stamp};
//!
//! let event = SourcePresence { connected: true }.event(Stamp::now(), "hub");
//! let message = Message::from(&event);
//! assert!(message.properties.contains(&("ce-source".into(), "hub".into())));
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::Event;
use crate::extensions::{Extensions, PREFIX};

const VERSION: &str = "1.0";
const STRUCTURED: &str = "application/cloudevents+json";

/// The parts of an MQTT message that carry an event.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Message {
    /// The content type.
    pub content_type: Option<String>,
    /// User properties, in order.
    pub properties: Vec<(String, String)>,
    /// The payload.
    pub payload: Bytes,
}

impl Message {
    /// Returns the event type, if the properties contain one.
    pub fn kind(&self) -> Option<&str> {
        let mut properties = self.properties.iter();
        let kind = properties.find(|(name, _)| name.strip_prefix(PREFIX) == Some("type"));
        kind.map(|(_, kind)| kind.as_str())
    }

    /// Returns whether an extension is `true`.
    pub(crate) fn has_flag(&self, extension: &str) -> bool {
        let mut properties = self.properties.iter();
        properties
            .any(|(name, value)| name.strip_prefix(PREFIX) == Some(extension) && value == "true")
    }

    /// Sets an extension to `true`.
    pub(crate) fn set_flag(&mut self, extension: &str) {
        self.set_extension(extension, "true".to_owned());
    }

    /// Adds an extension.
    pub(crate) fn set_extension(&mut self, extension: &str, value: String) {
        self.properties.push(([PREFIX, extension].concat(), value));
    }

    /// Returns the value of an extension.
    pub(crate) fn extension(&self, extension: &str) -> Option<&str> {
        let mut properties = self.properties.iter();
        let found = properties.find(|(name, _)| name.strip_prefix(PREFIX) == Some(extension));
        found.map(|(_, value)| value.as_str())
    }
}

/// A message is not a valid CloudEvent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BindingError {
    /// The message is in neither binary nor structured mode.
    #[error("the message is not a CloudEvent: no ce-specversion or CloudEvents content type")]
    NotAnEvent,
    /// A required attribute is missing.
    #[error("the event has no {0}")]
    Missing(&'static str),
    /// The CloudEvents version is unsupported.
    #[error("the event has specversion {0:?}, expected 1.0")]
    Version(String),
    /// A structured event cannot be parsed.
    #[error("the event is not valid JSON: {0}")]
    Document(String),
}

impl From<&Event> for Message {
    fn from(event: &Event) -> Self {
        event.clone().into()
    }
}

impl From<Event> for Message {
    fn from(event: Event) -> Self {
        let property = |name: &str, value: String| ([PREFIX, name].concat(), value);
        let mut properties = event.extensions.into_properties();
        let extensions = properties.len();
        properties.extend([
            property("id", event.id),
            property("source", event.source),
            property("specversion", VERSION.to_owned()),
            property("type", event.kind),
        ]);
        properties.extend(event.time.map(|time| property("time", time)));
        properties.rotate_left(extensions);
        Self {
            content_type: event.content_type,
            properties,
            payload: event.data,
        }
    }
}

/// The attributes of a received event. If one is repeated, the last value counts.
#[derive(Default)]
struct Attributes {
    version: Option<String>,
    id: Option<String>,
    source: Option<String>,
    kind: Option<String>,
    time: Option<String>,
    extensions: Extensions,
}

impl Attributes {
    /// Reads the properties that are attributes, and drops the others.
    fn read(mut properties: Vec<(String, String)>) -> Self {
        let mut all = Self::default();
        properties.retain_mut(|(name, value)| {
            let field = match name.strip_prefix(PREFIX) {
                Some("specversion") => &mut all.version,
                Some("id") => &mut all.id,
                Some("source") => &mut all.source,
                Some("type") => &mut all.kind,
                Some("time") => &mut all.time,
                extension => return extension.is_some(),
            };
            *field = Some(std::mem::take(value));
            false
        });
        all.extensions = Extensions::from_properties(properties);
        all
    }

    fn into_event(self, content_type: Option<String>, data: Bytes) -> Result<Event, BindingError> {
        let version = self.version.ok_or(BindingError::Missing("specversion"))?;
        if version != VERSION {
            return Err(BindingError::Version(version));
        }
        Ok(Event {
            id: self.id.ok_or(BindingError::Missing("id"))?,
            source: self.source.ok_or(BindingError::Missing("source"))?,
            kind: self.kind.ok_or(BindingError::Missing("type"))?,
            time: self.time,
            content_type,
            extensions: self.extensions,
            data,
        })
    }
}

impl TryFrom<Message> for Event {
    type Error = BindingError;

    fn try_from(message: Message) -> Result<Self, BindingError> {
        let attributes = Attributes::read(message.properties);
        if attributes.version.is_some() {
            return attributes.into_event(message.content_type, message.payload);
        }
        let structured = message
            .content_type
            .is_some_and(|content_type| content_type.starts_with(STRUCTURED));
        if structured {
            parse_structured(&message.payload)
        } else {
            Err(BindingError::NotAnEvent)
        }
    }
}

/// The data of a structured event. Parsed separately, because a `Value` cannot hold raw JSON.
#[derive(Deserialize)]
struct Data {
    data: Option<Box<RawValue>>,
}

/// Reads a structured event.
fn parse_structured(payload: &[u8]) -> Result<Event, BindingError> {
    let bad = |error: serde_json::Error| BindingError::Document(error.to_string());
    let Data { data } = serde_json::from_slice(payload).map_err(bad)?;
    let mut values: BTreeMap<String, Value> = serde_json::from_slice(payload).map_err(bad)?;
    values.remove("data");
    let content_type = values.remove("datacontenttype");
    let text = |value: Value| match value {
        Value::String(text) => Some(text),
        Value::Null => None,
        other => Some(other.to_string()),
    };
    let properties = values
        .into_iter()
        .filter_map(|(name, value)| Some(([PREFIX, &name].concat(), text(value)?)))
        .collect();
    let data = data.map_or_else(Bytes::new, |data| {
        Bytes::copy_from_slice(data.get().as_bytes())
    });
    Attributes::read(properties).into_event(content_type.and_then(text), data)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(properties: &[(&str, &str)]) -> Message {
        Message {
            properties: properties
                .iter()
                .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
                .collect(),
            ..Message::default()
        }
    }

    const REQUIRED: [(&str, &str); 4] = [
        ("ce-id", "1"),
        ("ce-source", "s"),
        ("ce-specversion", "1.0"),
        ("ce-type", "t"),
    ];

    #[test]
    fn unknown_properties_and_property_order_are_ignored() {
        let mut properties = REQUIRED.to_vec();
        properties.push(("x-mqtt-client-id", "c"));
        properties.push(("ce-clustername", ""));
        let in_order = Event::try_from(message(&properties)).unwrap();
        properties.reverse();
        assert_eq!(Event::try_from(message(&properties)).unwrap(), in_order);
        assert_eq!(in_order.get("clustername"), Some(""));
        assert_eq!(in_order.extensions.to_map().len(), 1);
    }

    #[test]
    fn invalid_events_are_rejected() {
        let error = |message: Message| Event::try_from(message).unwrap_err();
        assert_eq!(error(message(&[])), BindingError::NotAnEvent);
        let mut plain = message(&[]);
        plain.content_type = Some("application/json".to_owned());
        assert_eq!(error(plain), BindingError::NotAnEvent);
        for (index, missing) in [(0, "id"), (1, "source"), (3, "type")] {
            let mut properties = REQUIRED.to_vec();
            properties.remove(index);
            assert_eq!(error(message(&properties)), BindingError::Missing(missing));
        }
        let mut properties = REQUIRED;
        properties[2].1 = "0.3";
        let text = error(message(&properties)).to_string();
        assert_eq!(text, "the event has specversion \"0.3\", expected 1.0");
        let mut broken = message(&[]);
        broken.content_type = Some("application/cloudevents+json; charset=utf-8".to_owned());
        broken.payload = Bytes::from_static(b"{");
        assert!(
            error(broken)
                .to_string()
                .starts_with("the event is not valid JSON")
        );
    }
}
