//! The mapping between the messages of a bus and protobuf events.
//!
//! It follows sdk-go, which differs from the CloudEvents protobuf format: keys keep the prefix `ce-`,
//! and the content type has the key `contenttype`.

use jiff::Timestamp;
use muster_cloudevents::Message;

use crate::proto::{Attribute, AttributeValue, CloudEvent, Time, Value};

const CONTENT_TYPE: &str = "contenttype";
const STRUCTURED: &str = "application/cloudevents";
/// Only the versions of works are integers. Those of other kinds are Kubernetes' opaque strings.
const WORKS: &str = "io.open-cluster-management.works.";

/// A protobuf event cannot be converted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BindingError {
    /// Without attributes, the content mode is unknown.
    #[error("the event has no attributes")]
    NoAttributes,
    /// An attribute has no value, or one that is neither text nor a valid time.
    #[error("unsupported attribute type of {0:?}")]
    Attribute(String),
}

impl From<Message> for CloudEvent {
    fn from(message: Message) -> Self {
        let is_work = message.kind().is_some_and(|kind| kind.starts_with(WORKS));
        let mut event = Self {
            attributes: Vec::with_capacity(message.properties.len()),
            binary_data: message.payload,
            ..Self::default()
        };
        let content_type = message.content_type.map(|it| (CONTENT_TYPE.to_owned(), it));
        for (key, text) in message.properties.into_iter().chain(content_type) {
            match key.as_str() {
                "ce-id" => event.id = text,
                "ce-source" => event.source = text,
                "ce-specversion" => event.spec_version = text,
                "ce-type" => event.kind = text,
                _ => {
                    let value = Some(typed(&key, &text, is_work).unwrap_or(Value::Text(text)));
                    let value = Some(AttributeValue { value });
                    event.attributes.push(Attribute { key, value });
                }
            }
        }
        event
    }
}

/// Returns the value of an attribute that is not sent as text.
fn typed(key: &str, text: &str, is_work: bool) -> Option<Value> {
    match key {
        "ce-resourceversion" if is_work => text.parse().ok().map(Value::Integer),
        "ce-time" | "ce-deletiontimestamp" => {
            let time: Timestamp = text.parse().ok()?;
            // Protobuf's nanoseconds are never negative.
            (time >= Timestamp::UNIX_EPOCH).then_some(Value::Time(Time {
                seconds: time.as_second(),
                nanos: time.subsec_nanosecond(),
            }))
        }
        _ => None,
    }
}

fn text(value: Value) -> Option<String> {
    match value {
        Value::Boolean(value) => Some(value.to_string()),
        Value::Integer(value) => Some(value.to_string()),
        Value::Text(text) | Value::Uri(text) | Value::UriRef(text) => Some(text),
        Value::Bytes(bytes) => String::from_utf8(bytes).ok(),
        Value::Time(time) => Some(Timestamp::new(time.seconds, time.nanos).ok()?.to_string()),
    }
}

impl TryFrom<CloudEvent> for Message {
    type Error = BindingError;

    fn try_from(event: CloudEvent) -> Result<Self, BindingError> {
        if event.attributes.is_empty() {
            return Err(BindingError::NoAttributes);
        }
        let mut message = Self {
            content_type: None,
            properties: Vec::with_capacity(4 + event.attributes.len()),
            payload: event.binary_data,
        };
        let fields = [
            ("ce-id", event.id),
            ("ce-source", event.source),
            ("ce-specversion", event.spec_version),
            ("ce-type", event.kind),
        ];
        let set = fields.into_iter().filter(|(_, text)| !text.is_empty());
        let properties = &mut message.properties;
        properties.extend(set.map(|(key, text)| (key.to_owned(), text)));
        for Attribute { key, value } in event.attributes {
            match value.and_then(|it| text(it.value?)) {
                None => return Err(BindingError::Attribute(key)),
                Some(text) if key == CONTENT_TYPE => message.content_type = Some(text),
                Some(text) => properties.push((key, text)),
            }
        }
        let content_type = message.content_type.as_deref().unwrap_or_default();
        if content_type.starts_with(STRUCTURED) {
            properties.clear();
        }
        Ok(message)
    }
}
