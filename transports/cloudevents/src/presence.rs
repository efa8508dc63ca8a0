//! Presence of agents and sources. A client announces itself after subscribing, and its will
//! reports when it goes offline.
//!
//! This is a muster extension, and other implementations drop these events. The message is
//! retained, so that later subscribers also receive it.
//!
//! ```
//! use muster_cloudevents::Stamp;
//! use muster_cloudevents::presence::Presence;
//!
//! let offline = Presence { cluster: "edge-1".into(), connected: false };
//! let event = offline.event(Stamp::now(), "edge-1-agent");
//! assert_eq!(Presence::read(&event)?, Some(offline));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use muster_api::ClusterName;

use crate::event::extension::{CLUSTER_NAME, ORIGINAL_SOURCE};
use crate::{Action, DataType, Event, EventType, ExtensionError, Stamp, SubResource, TypeError};

/// Whether the agent of a cluster is connected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Presence {
    /// The cluster.
    pub cluster: ClusterName,
    /// Whether its agent is online.
    pub connected: bool,
}

#[derive(serde::Serialize, serde::Deserialize)]
struct Data {
    connected: bool,
}

fn data(connected: bool) -> Vec<u8> {
    // A boolean always encodes.
    serde_json::to_vec(&Data { connected }).unwrap_or_default()
}

/// Rules out most events without parsing their type.
fn may_be_presence(event: &Event) -> bool {
    event.kind.starts_with("dev.muster.")
}

/// Reads the `connected` flag. Malformed data still shows that the sender was online.
fn is_connected(event: &Event) -> bool {
    let data: Option<Data> = serde_json::from_slice(&event.data).ok();
    data.is_none_or(|data| data.connected)
}

/// Whether a source is connected; its ID is the event's source.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourcePresence {
    /// Whether the source is online.
    pub connected: bool,
}

impl SourcePresence {
    fn data_type() -> DataType {
        DataType::new("dev.muster.sources", "v1alpha1", "presences")
    }

    /// Encodes the presence as an event for all agents.
    pub fn event(self, stamp: Stamp, source: &str) -> Event {
        let action = Action::UpdateRequest;
        let event_type = EventType::new(Self::data_type(), SubResource::Spec, action);
        Event::new(stamp, source, &event_type)
            .with(CLUSTER_NAME, "")
            .with(ORIGINAL_SOURCE, "")
            .with_json(data(self.connected))
    }

    /// Decodes a source presence event. Returns `None` for other event types.
    ///
    /// # Errors
    ///
    /// Fails if the event type is in muster's group but malformed.
    pub fn read(event: &Event) -> Result<Option<Self>, TypeError> {
        let is_presence =
            may_be_presence(event) && event.event_type()?.data_type == Self::data_type();
        Ok(is_presence.then(|| Self {
            connected: is_connected(event),
        }))
    }
}

impl Presence {
    fn data_type() -> DataType {
        DataType::new("dev.muster.agents", "v1alpha1", "presences")
    }

    /// Encodes the presence as an event from `agent`.
    pub fn event(&self, stamp: Stamp, agent: &str) -> Event {
        let action = Action::UpdateRequest;
        let event_type = EventType::new(Self::data_type(), SubResource::Status, action);
        Event::new(stamp, agent, &event_type)
            .with(CLUSTER_NAME, &*self.cluster)
            .with(ORIGINAL_SOURCE, "")
            .with_json(data(self.connected))
    }

    /// Decodes an agent presence event. Returns `None` for other event types.
    ///
    /// # Errors
    ///
    /// Fails if the event type is in muster's group but malformed, or the cluster name is missing.
    pub fn read(event: &Event) -> Result<Option<Self>, ReadError> {
        if !may_be_presence(event) || event.event_type()?.data_type != Self::data_type() {
            return Ok(None);
        }
        let cluster = event.require(CLUSTER_NAME)?.to_owned();
        let connected = is_connected(event);
        Ok(Some(Self {
            cluster: cluster.into(),
            connected,
        }))
    }
}

/// A presence event cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The event type is invalid.
    #[error(transparent)]
    Type(#[from] TypeError),
    /// The cluster name is missing.
    #[error(transparent)]
    Extension(#[from] ExtensionError),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn agent_presence_round_trips() {
        for connected in [true, false] {
            let sent = Presence {
                cluster: "edge-a".into(),
                connected,
            };
            let event = sent.event(Stamp::now(), "edge-a-work-agent");
            assert_eq!(Presence::read(&event).unwrap(), Some(sent));
        }
    }

    #[test]
    fn source_presence_round_trips_and_is_not_agent_presence() {
        for connected in [true, false] {
            let sent = SourcePresence { connected };
            let event = sent.event(Stamp::now(), "hub");
            assert_eq!(SourcePresence::read(&event), Ok(Some(sent)));
            assert_eq!(Presence::read(&event).unwrap(), None);
            let of_type = |kind: &str| Event {
                kind: kind.to_owned(),
                ..event.clone()
            };
            assert!(SourcePresence::read(&of_type("dev.muster.x")).is_err());
            // The protocol rejects other malformed types next.
            assert_eq!(SourcePresence::read(&of_type("x")), Ok(None));
        }
    }

    #[test]
    fn other_events_are_not_decoded_as_presence() {
        let presence = Presence {
            cluster: "edge-a".into(),
            connected: true,
        };
        let event = presence.event(Stamp::now(), "a");
        let work = Event {
            kind: "g.v1.things.status.update_request".to_owned(),
            ..event.clone()
        };
        assert_eq!(Presence::read(&work).unwrap(), None);
        let mut without_cluster = event.clone();
        without_cluster.extensions.remove(CLUSTER_NAME);
        assert!(Presence::read(&without_cluster).is_err());
        let malformed = Event {
            data: b"?".as_slice().into(),
            ..event
        };
        assert_eq!(Presence::read(&malformed).unwrap(), Some(presence));
    }
}
