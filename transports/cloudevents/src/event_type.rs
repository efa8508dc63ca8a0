//! Event types: `<group>.<version>.<resource>.<subresource>.<action>`.

use std::fmt;
use std::str::FromStr;

/// The type of resource that an event carries, such as
/// `io.open-cluster-management.works.v1alpha1.manifestbundles`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DataType {
    /// API group, which may contain dots.
    pub group: String,
    /// API version.
    pub version: String,
    /// Resource name.
    pub resource: String,
}

impl DataType {
    /// Creates a data type.
    pub fn new(
        group: impl Into<String>,
        version: impl Into<String>,
        resource: impl Into<String>,
    ) -> Self {
        Self {
            group: group.into(),
            version: version.into(),
            resource: resource.into(),
        }
    }
}

impl fmt::Display for DataType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.group, self.version, self.resource)
    }
}

/// The part of a resource that an event carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum SubResource {
    /// The desired state. Sent by sources and requested by agents.
    Spec,
    /// The observed state. Sent by agents and requested by sources.
    Status,
}

impl SubResource {
    const fn name(self) -> &'static str {
        match self {
            Self::Spec => "spec",
            Self::Status => "status",
        }
    }
}

impl fmt::Display for SubResource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The action of an event. Decoding only distinguishes resync requests from everything else.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Action {
    /// A resource was created.
    CreateRequest,
    /// A resource, or its status, has changed.
    UpdateRequest,
    /// A resource is being deleted.
    DeleteRequest,
    /// A request for events that the sender may have missed.
    ResyncRequest,
    /// A response to a resync request.
    ResyncResponse,
    /// An unknown action.
    Other(String),
}

const ACTIONS: [(Action, &str); 5] = [
    (Action::CreateRequest, "create_request"),
    (Action::UpdateRequest, "update_request"),
    (Action::DeleteRequest, "delete_request"),
    (Action::ResyncRequest, "resync_request"),
    (Action::ResyncResponse, "resync_response"),
];

impl From<&str> for Action {
    fn from(text: &str) -> Self {
        let mut known = ACTIONS.into_iter();
        let known = known.find(|(_, name)| *name == text);
        known.map_or_else(|| Self::Other(text.to_owned()), |(action, _)| action)
    }
}

impl Action {
    fn name(&self) -> &str {
        if let Self::Other(text) = self {
            return text;
        }
        let known = ACTIONS.iter().find(|(action, _)| action == self);
        known.map_or("", |(_, name)| name)
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The type of an event.
///
/// ```
/// use muster_cloudevents::{Action, EventType, SubResource};
///
/// let text = "io.open-cluster-management.works.v1alpha1.manifestbundles.spec.create_request";
/// let event_type: EventType = text.parse()?;
/// assert_eq!(event_type.data_type.group, "io.open-cluster-management.works");
/// assert_eq!(event_type.sub_resource, SubResource::Spec);
/// assert_eq!(event_type.action, Action::CreateRequest);
/// assert_eq!(event_type.to_string(), text);
/// # Ok::<(), muster_cloudevents::TypeError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct EventType {
    /// The resource type.
    pub data_type: DataType,
    /// Spec or status.
    pub sub_resource: SubResource,
    /// The action.
    pub action: Action,
}

impl EventType {
    /// Creates an event type.
    pub const fn new(data_type: DataType, sub_resource: SubResource, action: Action) -> Self {
        Self {
            data_type,
            sub_resource,
            action,
        }
    }

    /// Returns whether this is a resync request.
    pub fn is_resync_request(&self) -> bool {
        self.action == Action::ResyncRequest
    }

    /// Returns the type as it is on the wire.
    pub(crate) fn name(&self) -> String {
        let DataType {
            group,
            version,
            resource,
        } = &self.data_type;
        [
            group,
            version,
            resource,
            self.sub_resource.name(),
            self.action.name(),
        ]
        .join(".")
    }
}

impl fmt::Display for EventType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name())
    }
}

/// An event type or data type is malformed. Messages match sdk-go's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TypeError {
    /// Fewer than five parts.
    #[error("unsupported cloudevents type format: {0}")]
    Event(String),
    /// Fewer than three parts.
    #[error("unsupported cloudevents data type format: {0}")]
    Data(String),
    /// Neither spec nor status.
    #[error("unsupported subresource {0}")]
    SubResource(String),
}

/// Splits a text at its last two dots.
fn split_last_two(text: &str) -> Option<[&str; 3]> {
    let mut bytes = text.bytes();
    let second = bytes.rposition(|byte| byte == b'.')?;
    let first = bytes.rposition(|byte| byte == b'.')?;
    Some([
        &text[..first],
        &text[first + 1..second],
        &text[second + 1..],
    ])
}

impl FromStr for DataType {
    type Err = TypeError;

    fn from_str(text: &str) -> Result<Self, TypeError> {
        let [group, version, resource] =
            split_last_two(text).ok_or_else(|| TypeError::Data(text.to_owned()))?;
        Ok(Self::new(group, version, resource))
    }
}

impl FromStr for EventType {
    type Err = TypeError;

    fn from_str(text: &str) -> Result<Self, TypeError> {
        let parts = TypeParts::parse(text)?;
        Ok(Self::new(
            parts.data_type.parse()?,
            parts.sub_resource,
            parts.action,
        ))
    }
}

/// A valid event type whose data type is still text, which saves its three allocations.
pub(crate) struct TypeParts<'a> {
    pub(crate) data_type: &'a str,
    pub(crate) sub_resource: SubResource,
    action: Action,
}

impl<'a> TypeParts<'a> {
    pub(crate) fn is_resync_request(&self) -> bool {
        self.action == Action::ResyncRequest
    }

    pub(crate) fn parse(text: &'a str) -> Result<Self, TypeError> {
        let bad = || TypeError::Event(text.to_owned());
        let [data_type, sub_resource, action] = split_last_two(text).ok_or_else(bad)?;
        split_last_two(data_type).ok_or_else(bad)?;
        let sub_resource = match sub_resource {
            "spec" => SubResource::Spec,
            "status" => SubResource::Status,
            other => return Err(TypeError::SubResource(other.to_owned())),
        };
        Ok(Self {
            data_type,
            sub_resource,
            action: action.into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_type_has_five_parts() {
        let text = "io.open-cluster-management.works.v1alpha1.manifests.spec.create_request";
        let parsed: EventType = text.parse().unwrap();
        let data_type = DataType::new("io.open-cluster-management.works", "v1alpha1", "manifests");
        let expected = EventType::new(data_type, SubResource::Spec, Action::CreateRequest);
        assert_eq!(parsed, expected);
        assert_eq!(parsed.to_string(), text);
        assert!(!parsed.is_resync_request());
    }

    #[test]
    fn malformed_types_are_rejected() {
        let error = |text: &str| text.parse::<EventType>().unwrap_err().to_string();
        assert_eq!(error("test"), "unsupported cloudevents type format: test");
        assert_eq!(
            error("a.b.spec.create_request"),
            "unsupported cloudevents type format: a.b.spec.create_request"
        );
        assert_eq!(
            error("a.v1.b.unsupported.create_request"),
            "unsupported subresource unsupported"
        );
        let error = |text: &str| text.parse::<DataType>().unwrap_err().to_string();
        assert_eq!(error(""), "unsupported cloudevents data type format: ");
        assert_eq!(
            error("v1.b"),
            "unsupported cloudevents data type format: v1.b"
        );
    }

    #[test]
    fn an_unknown_action_is_kept() {
        let text = "a.v1.b.status.watch_request";
        let parsed: EventType = text.parse().unwrap();
        assert_eq!(parsed.action, Action::Other("watch_request".to_owned()));
        assert_eq!(parsed.to_string(), text);
        for (action, name) in ACTIONS {
            assert_eq!(
                (Action::from(name), action.to_string()),
                (action, name.to_owned())
            );
        }
    }
}
