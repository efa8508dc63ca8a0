//! The topics of the two dialects.
//!
//! | | sdk-go (configuration key) | the enhancement |
//! |---|---|---|
//! | specs to an agent | `sourceEvents` | `/sources/<source>/clusters/<cluster>/spec` |
//! | statuses to a source | `agentEvents` | `/sources/<source>/clusters/<cluster>/status` |
//! | spec resync with all sources | `agentBroadcast`, else `agentEvents` | `/sources/clusters/<cluster>/specresync` |
//! | status resync with all agents | `sourceBroadcast` | `/sources/<source>/clusters/statusresync` |
//!
//! ```
//! use muster_cloudevents::Dialect;
//!
//! let filters = Dialect::Enhancement.agent_filters("edge-1")?;
//! assert!(filters.contains(&"/sources/+/clusters/edge-1/spec".to_owned()));
//! # Ok::<(), muster_cloudevents::TopicError>(())
//! ```

use serde::Deserialize;

use crate::event::extension::{CLUSTER_NAME, ORIGINAL_SOURCE};
use crate::event_type::TypeParts;
use crate::{Event, ExtensionError, SubResource, TypeError};

/// The topics in an sdk-go configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Topics {
    /// From sources to one agent.
    pub source_events: String,
    /// From agents to one source.
    pub agent_events: String,
    /// From a source to all agents.
    pub source_broadcast: Option<String>,
    /// From an agent to all sources.
    pub agent_broadcast: Option<String>,
}

/// A scheme for topics and event types.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Dialect {
    /// The scheme that OCM and Maestro use.
    SdkGo(Topics),
    /// The scheme of OCM's enhancement proposal.
    Enhancement,
}

/// A topic is invalid or cannot be determined.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TopicError {
    /// No topics are configured.
    #[error("the topics must be set")]
    NotSet,
    /// Some topics are malformed. Contains one message for each.
    #[error("{}", .0.join(", "))]
    Malformed(Vec<String>),
    /// The topics belong to another source.
    #[error("the topic source {topic:?} does not match the client sourceID {source_id:?}")]
    OtherSource {
        /// The source in the topic.
        topic: String,
        /// The source that would subscribe.
        source_id: String,
    },
    /// A request to all agents needs a source broadcast topic.
    #[error("the source broadcast topic not set")]
    NoSourceBroadcast,
    /// The event has no recipient.
    #[error(transparent)]
    Extension(#[from] ExtensionError),
    /// The event type is invalid.
    #[error(transparent)]
    Type(#[from] TypeError),
    /// A name is not valid in a topic.
    #[error("{what} {name:?} cannot be part of a topic: only a-z, 0-9 and - are allowed")]
    Name {
        /// The kind of name: source or cluster.
        what: &'static str,
        /// The name.
        name: String,
    },
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_lowercase())
}

pub(crate) fn is_name(text: &str) -> bool {
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    !text.is_empty() && text.bytes().all(allowed)
}

/// Strips the shared subscription prefix.
pub(crate) fn strip_share_prefix(topic: &str) -> &str {
    let shared = topic.strip_prefix("$share/");
    let rest = shared.and_then(|rest| rest.split_once('/'));
    match rest {
        Some((group, rest)) if is_name(group) => rest,
        _ => topic,
    }
}

/// Returns whether a topic consists of `pairs` pairs of a word and a name (or `+`), followed by
/// `end`.
fn has_form(topic: &str, pairs: usize, end: &str) -> bool {
    let words: Vec<_> = strip_share_prefix(topic).split('/').collect();
    let Some((last, pair)) = words.split_last() else {
        return false;
    };
    *last == end
        && pair.len() == 2 * pairs
        && pair
            .chunks(2)
            .all(|pair| is_word(pair[0]) && (pair[1] == "+" || is_name(pair[1])))
}

/// Returns the positions of the `+` levels between two others.
fn wildcards(topic: &str) -> impl DoubleEndedIterator<Item = usize> {
    let windows = topic.as_bytes().windows(3).enumerate();
    windows.filter_map(|(at, window)| (window == b"/+/").then_some(at + 1))
}

fn fill(topic: &str, wildcard: Option<usize>, name: &str) -> String {
    match wildcard {
        Some(at) => [&topic[..at], name, &topic[at + 1..]].concat(),
        None => topic.to_owned(),
    }
}

fn fill_last_wildcard(topic: &str, name: &str) -> String {
    fill(topic, wildcards(topic).next_back(), name)
}

fn fill_first_wildcard(topic: &str, name: &str) -> String {
    fill(topic, wildcards(topic).next(), name)
}

impl Topics {
    /// Returns the topics of sdk-go's documentation, for one source or, with `None`, for all.
    pub fn standard(source: Option<&str>) -> Self {
        let source = source.unwrap_or("+");
        Self {
            source_events: format!("sources/{source}/clusters/+/sourceevents"),
            agent_events: format!("sources/{source}/clusters/+/agentevents"),
            source_broadcast: Some(format!("sources/{source}/sourcebroadcast")),
            agent_broadcast: Some("clusters/+/agentbroadcast".to_owned()),
        }
    }

    /// Validates the topics.
    ///
    /// # Errors
    ///
    /// Fails if they are unset or malformed. The error lists every malformed topic.
    pub fn check(&self) -> Result<(), TopicError> {
        if *self == Self::default() {
            return Err(TopicError::NotSet);
        }
        let mut wrong = Vec::new();
        let mut check = |what: &str, topic: &str, pairs: usize, end: &str| {
            if !has_form(topic, pairs, end) {
                let form = "/<word>/<name or +>".repeat(pairs);
                let form = form.trim_start_matches('/');
                wrong.push(format!(
                    "invalid {what} topic {topic:?}, it should match {form}/{end}"
                ));
            }
        };
        check("source events", &self.source_events, 2, "sourceevents");
        check("agent events", &self.agent_events, 2, "agentevents");
        if let Some(topic) = &self.source_broadcast {
            check("source broadcast", topic, 1, "sourcebroadcast");
        }
        if let Some(topic) = &self.agent_broadcast {
            check("agent broadcast", topic, 1, "agentbroadcast");
        }
        if wrong.is_empty() {
            Ok(())
        } else {
            Err(TopicError::Malformed(wrong))
        }
    }

    /// Returns the source that receives statuses, or `+` for any.
    fn source(&self) -> &str {
        strip_share_prefix(&self.agent_events)
            .split('/')
            .nth(1)
            .unwrap_or_default()
    }
}

fn checked<'a>(what: &'static str, name: &'a str) -> Result<&'a str, TopicError> {
    if is_name(name) {
        return Ok(name);
    }
    let name = name.to_owned();
    Err(TopicError::Name { what, name })
}

impl Dialect {
    /// Returns the topic filters of a source.
    ///
    /// # Errors
    ///
    /// Fails if the ID is not valid in a topic, or the topics name another source.
    pub fn source_filters(&self, source: &str) -> Result<Vec<String>, TopicError> {
        checked("the source", source)?;
        match self {
            Self::SdkGo(topics) => {
                if topics.source() != source {
                    return Err(TopicError::OtherSource {
                        topic: topics.source().to_owned(),
                        source_id: source.to_owned(),
                    });
                }
                let broadcast = topics.agent_broadcast.iter().cloned();
                Ok(std::iter::once(topics.agent_events.clone())
                    .chain(broadcast)
                    .collect())
            }
            Self::Enhancement => Ok(vec![
                format!("/sources/{source}/clusters/+/status"),
                "/sources/clusters/+/specresync".to_owned(),
            ]),
        }
    }

    /// Returns the topic filters of a cluster's agent.
    ///
    /// # Errors
    ///
    /// Fails if the cluster name is not valid in a topic.
    pub fn agent_filters(&self, cluster: &str) -> Result<Vec<String>, TopicError> {
        checked("the cluster", cluster)?;
        Ok(match self {
            Self::SdkGo(topics) => {
                std::iter::once(fill_last_wildcard(&topics.source_events, cluster))
                    .chain(topics.source_broadcast.iter().cloned())
                    .collect()
            }
            Self::Enhancement => vec![
                format!("/sources/+/clusters/{cluster}/spec"),
                "/sources/+/clusters/statusresync".to_owned(),
            ],
        })
    }

    /// Returns the source, if the topics allow only one.
    pub fn only_source(&self) -> Option<&str> {
        match self {
            Self::SdkGo(topics) => Some(topics.source()).filter(|source| *source != "+"),
            Self::Enhancement => None,
        }
    }

    /// Returns an agent's presence topic, which it may publish to and sources subscribe to. Returns
    /// `None` if the source is a wildcard and there is no broadcast topic.
    pub fn presence_topic(&self, cluster: &str) -> Option<String> {
        let topic = match self {
            Self::SdkGo(topics) => match topics.agent_broadcast.as_deref() {
                Some(topic) => fill_first_wildcard(strip_share_prefix(topic), cluster),
                None => fill_last_wildcard(strip_share_prefix(&topics.agent_events), cluster),
            },
            // A muster-specific topic, because the proposal's topics carry no other event types.
            Self::Enhancement => format!("/sources/clusters/{cluster}/presence"),
        };
        Some(topic).filter(|topic| !topic.contains('+'))
    }

    /// Returns a source's presence topic, or `None` if it has no broadcast topic.
    pub fn source_presence_topic(&self, source: &str) -> Option<String> {
        match self {
            Self::SdkGo(topics) => {
                let topic = topics.source_broadcast.as_deref()?;
                Some(fill_first_wildcard(strip_share_prefix(topic), source))
            }
            Self::Enhancement => Some(format!("/sources/{source}/clusters/presence")),
        }
    }

    /// Returns the additional filter that a source needs to receive agent presence.
    pub fn agent_presence_filter(&self) -> Option<String> {
        let own = matches!(self, Self::Enhancement);
        own.then(|| "/sources/clusters/+/presence".to_owned())
    }

    /// Returns the additional filter that an agent needs to receive source presence.
    pub fn source_presence_filter(&self) -> Option<String> {
        let own = matches!(self, Self::Enhancement);
        own.then(|| "/sources/+/clusters/presence".to_owned())
    }

    /// Extracts the source and the cluster from a topic, where present.
    pub fn names<'a>(&self, topic: &'a str) -> (Option<&'a str>, Option<&'a str>) {
        // One more than the longest known topic has, so that a longer one matches nothing.
        let (mut levels, mut count) = ([""; 7], 0);
        for level in topic.splitn(levels.len(), '/') {
            levels[count] = level;
            count += 1;
        }
        match (self, &levels[..count]) {
            (Self::SdkGo(_), [_, source, _, cluster, "sourceevents" | "agentevents"])
            | (Self::Enhancement, ["", "sources", source, "clusters", cluster, _]) => {
                (Some(source), Some(cluster))
            }
            (Self::SdkGo(_), [_, source, "sourcebroadcast"])
            | (
                Self::Enhancement,
                [
                    "",
                    "sources",
                    source,
                    "clusters",
                    "statusresync" | "presence",
                ],
            ) => (Some(source), None),
            (Self::SdkGo(_), [_, cluster, "agentbroadcast"])
            | (
                Self::Enhancement,
                [
                    "",
                    "sources",
                    "clusters",
                    cluster,
                    "specresync" | "presence",
                ],
            ) => (None, Some(cluster)),
            _ => (None, None),
        }
    }

    /// Returns the topic for an event sent by a source.
    ///
    /// # Errors
    ///
    /// Fails if the event has no valid type or recipient, or the dialect has no topic for it.
    pub fn source_topic(&self, source: &str, event: &Event) -> Result<String, TopicError> {
        let event_type = TypeParts::parse(&event.kind)?;
        let cluster = event.require(CLUSTER_NAME)?;
        let to_all = event_type.is_resync_request() && cluster.is_empty();
        match self {
            Self::SdkGo(topics) if to_all => {
                let topic = topics.source_broadcast.as_deref();
                let topic = topic.ok_or(TopicError::NoSourceBroadcast)?;
                Ok(fill_first_wildcard(strip_share_prefix(topic), source))
            }
            Self::SdkGo(topics) => {
                let cluster = checked("the cluster", cluster)?;
                Ok(fill_first_wildcard(
                    strip_share_prefix(&topics.source_events),
                    cluster,
                ))
            }
            // Agents receive all requests and filter by cluster name.
            Self::Enhancement if event_type.is_resync_request() => {
                Ok(format!("/sources/{source}/clusters/statusresync"))
            }
            Self::Enhancement => {
                let cluster = checked("the cluster", cluster)?;
                Ok(format!("/sources/{source}/clusters/{cluster}/spec"))
            }
        }
    }

    /// Returns the topic for an event sent by a cluster's agent.
    ///
    /// # Errors
    ///
    /// Fails if the event has no valid type or recipient.
    pub fn agent_topic(&self, cluster: &str, event: &Event) -> Result<String, TopicError> {
        let event_type = TypeParts::parse(&event.kind)?;
        let source = event.require(ORIGINAL_SOURCE)?;
        let resync = event_type.is_resync_request() && event_type.sub_resource == SubResource::Spec;
        match self {
            Self::SdkGo(topics) => {
                let broadcast = topics.agent_broadcast.as_deref();
                if let Some(topic) = broadcast
                    && event_type.is_resync_request()
                    && source.is_empty()
                {
                    return Ok(fill_first_wildcard(strip_share_prefix(topic), cluster));
                }
                let topic = fill_last_wildcard(strip_share_prefix(&topics.agent_events), cluster);
                // sdk-go cannot publish if the source in its topic is a wildcard.
                if source.is_empty() {
                    Ok(topic)
                } else {
                    Ok(fill_first_wildcard(&topic, checked("the source", source)?))
                }
            }
            Self::Enhancement if resync => Ok(format!("/sources/clusters/{cluster}/specresync")),
            Self::Enhancement => {
                let source = checked("the source", source)?;
                Ok(format!("/sources/{source}/clusters/{cluster}/status"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Action, DataType, EventType, Stamp};

    fn topics(source_events: &str, agent_events: &str, broadcasts: [&str; 2]) -> Topics {
        let optional = |topic: &str| (!topic.is_empty()).then(|| topic.to_owned());
        Topics {
            source_events: source_events.to_owned(),
            agent_events: agent_events.to_owned(),
            source_broadcast: optional(broadcasts[0]),
            agent_broadcast: optional(broadcasts[1]),
        }
    }

    fn hub1() -> Dialect {
        Dialect::SdkGo(topics(
            "sources/hub1/clusters/+/sourceevents",
            "sources/hub1/clusters/+/agentevents",
            ["sources/+/sourcebroadcast", "clusters/+/agentbroadcast"],
        ))
    }

    fn event(sub_resource: SubResource, action: Action) -> Event {
        let data_type = DataType::new("g", "v1", "things");
        Event::new(
            Stamp::now(),
            "me",
            &EventType::new(data_type, sub_resource, action),
        )
    }

    #[test]
    fn topics_of_real_deployments_are_accepted() {
        let uuid = "sources/2b6c5b7e-4b3e-4b8e-9f0a-0a1b2c3d4e5f/clusters/+/";
        for [source, agent, source_broadcast, agent_broadcast] in [
            [
                "sources/maestro/clusters/+/sourceevents",
                "sources/maestro/clusters/+/agentevents",
                "",
                "",
            ],
            [
                "sources/maestro/consumers/+/sourceevents",
                "sources/maestro/consumers/+/agentevents",
                "",
                "",
            ],
            [
                "hubs/maestro/consumers/+/sourceevents",
                "hubs/maestro/consumers/+/agentevents",
                "",
                "",
            ],
            [
                "$share/group1/sources/maestro/consumers/+/sourceevents",
                "$share/group/sources/maestro/consumers/+/agentevents",
                "$share/source-group/sources/maestro/sourcebroadcast",
                "$share/agent-group1/clusters/+/agentbroadcast",
            ],
            [
                "sources/+/clusters/+/sourceevents",
                "sources/+/clusters/+/agentevents",
                "sources/+/sourcebroadcast",
                "clusters/+/agentbroadcast",
            ],
            [
                "sources/hub1/clusters/cluster-1/sourceevents",
                "sources/hub1/clusters/cluster1/agentevents",
                "",
                "",
            ],
            [
                &format!("{uuid}sourceevents"),
                &format!("{uuid}agentevents"),
                "",
                "",
            ],
        ] {
            let topics = topics(source, agent, [source_broadcast, agent_broadcast]);
            assert_eq!(topics.check(), Ok(()), "{topics:?}");
        }
    }

    #[test]
    fn all_invalid_topics_are_reported_together() {
        assert_eq!(Topics::default().check(), Err(TopicError::NotSet));
        let swapped = topics(
            "sources/hub1/clusters/+/agentevents",
            "sources/hub1/clusters/+/sourceevents",
            ["sources/+/specresync", "clusters/+/statusresync"],
        );
        let error = swapped.check().unwrap_err().to_string();
        for what in [
            "source events",
            "agent events",
            "source broadcast",
            "agent broadcast",
        ] {
            assert!(error.contains(&format!("invalid {what} topic")), "{error}");
        }
        for wrong in [
            "/sources/hub1/clusters/+/sourceevents",
            "sources/hub1/clusters/#/sourceevents",
            "sources/Hub1/clusters/+/sourceevents",
            "sources/hub.1/clusters/+/sourceevents",
            "s0urces/hub1/clusters/+/sourceevents",
            "sources/hub1/sourceevents",
            "$share//sources/hub1/clusters/+/sourceevents",
        ] {
            let topics = topics(wrong, "sources/hub1/clusters/+/agentevents", ["", ""]);
            assert!(topics.check().is_err(), "{wrong}");
        }
    }

    #[test]
    fn both_sides_subscribe_to_their_own_topics() {
        let filters = hub1().source_filters("hub1").unwrap();
        assert_eq!(
            filters,
            [
                "sources/hub1/clusters/+/agentevents",
                "clusters/+/agentbroadcast"
            ]
        );
        let error = hub1().source_filters("hub2").unwrap_err().to_string();
        assert_eq!(
            error,
            "the topic source \"hub1\" does not match the client sourceID \"hub2\""
        );
        let shared = Dialect::SdkGo(topics(
            "sources/source1/consumers/+/sourceevents",
            "$share/group/sources/source1/consumers/+/agentevents",
            ["", ""],
        ));
        assert_eq!(
            shared.source_filters("source1").unwrap(),
            ["$share/group/sources/source1/consumers/+/agentevents"]
        );
        assert_eq!(
            hub1().agent_filters("c1").unwrap(),
            [
                "sources/hub1/clusters/c1/sourceevents",
                "sources/+/sourcebroadcast"
            ]
        );
        let error = hub1().agent_filters("c.1").unwrap_err().to_string();
        assert!(
            error.contains("the cluster \"c.1\" cannot be part of a topic"),
            "{error}"
        );
        assert_eq!(
            Dialect::Enhancement.source_filters("s1").unwrap(),
            [
                "/sources/s1/clusters/+/status",
                "/sources/clusters/+/specresync"
            ]
        );
        assert_eq!(
            Dialect::Enhancement.agent_filters("c1").unwrap(),
            [
                "/sources/+/clusters/c1/spec",
                "/sources/+/clusters/statusresync"
            ]
        );
    }

    #[test]
    fn events_of_a_source_go_to_one_cluster_or_to_all() {
        let spec = event(SubResource::Spec, Action::CreateRequest);
        let with_cluster = |event: &Event, cluster: &str| event.clone().with(CLUSTER_NAME, cluster);
        let topic = |event: &Event| hub1().source_topic("hub1", event);
        assert_eq!(
            topic(&with_cluster(&spec, "c1")).unwrap(),
            "sources/hub1/clusters/c1/sourceevents"
        );
        let resync = event(SubResource::Status, Action::ResyncRequest);
        assert_eq!(
            topic(&with_cluster(&resync, "c1")).unwrap(),
            "sources/hub1/clusters/c1/sourceevents"
        );
        assert_eq!(
            topic(&with_cluster(&resync, "")).unwrap(),
            "sources/hub1/sourcebroadcast"
        );
        assert!(matches!(topic(&spec), Err(TopicError::Extension(_))));
        assert!(matches!(
            topic(&with_cluster(&spec, "")),
            Err(TopicError::Name { .. })
        ));
        let mut bad = with_cluster(&spec, "c1");
        bad.kind = "unsupported".to_owned();
        assert!(matches!(topic(&bad), Err(TopicError::Type(_))));
        let plain = Dialect::SdkGo(topics(
            "sources/hub1/clusters/+/sourceevents",
            "sources/hub1/clusters/+/agentevents",
            ["", ""],
        ));
        assert_eq!(
            plain.source_topic("hub1", &with_cluster(&resync, "")),
            Err(TopicError::NoSourceBroadcast)
        );
        let enhancement = |event: &Event| Dialect::Enhancement.source_topic("s1", event);
        assert_eq!(
            enhancement(&with_cluster(&spec, "c1")).unwrap(),
            "/sources/s1/clusters/c1/spec"
        );
        assert_eq!(
            enhancement(&with_cluster(&resync, "")).unwrap(),
            "/sources/s1/clusters/statusresync"
        );
    }

    #[test]
    fn events_of_an_agent_go_to_one_source_or_to_all() {
        let with_source = |event: &Event, source: &str| event.clone().with(ORIGINAL_SOURCE, source);
        let resync = event(SubResource::Spec, Action::ResyncRequest);
        let status = event(SubResource::Status, Action::UpdateRequest);
        let topic = |event: &Event| hub1().agent_topic("c1", event);
        assert_eq!(
            topic(&with_source(&resync, "")).unwrap(),
            "clusters/c1/agentbroadcast"
        );
        assert_eq!(
            topic(&with_source(&resync, "hub1")).unwrap(),
            "sources/hub1/clusters/c1/agentevents"
        );
        assert_eq!(
            topic(&with_source(&status, "hub1")).unwrap(),
            "sources/hub1/clusters/c1/agentevents"
        );
        assert!(matches!(topic(&status), Err(TopicError::Extension(_))));
        let open = Dialect::SdkGo(topics(
            "sources/+/clusters/+/sourceevents",
            "sources/+/clusters/+/agentevents",
            ["", ""],
        ));
        assert_eq!(
            open.agent_topic("c1", &with_source(&status, "hub7"))
                .unwrap(),
            "sources/hub7/clusters/c1/agentevents"
        );
        let plain = Dialect::SdkGo(topics(
            "sources/hub1/clusters/+/sourceevents",
            "sources/hub1/clusters/+/agentevents",
            ["", ""],
        ));
        assert_eq!(
            plain.agent_topic("c1", &with_source(&resync, "")).unwrap(),
            "sources/hub1/clusters/c1/agentevents"
        );
        let enhancement = |event: &Event| Dialect::Enhancement.agent_topic("c1", event);
        assert_eq!(
            enhancement(&with_source(&resync, "")).unwrap(),
            "/sources/clusters/c1/specresync"
        );
        assert_eq!(
            enhancement(&with_source(&status, "s1")).unwrap(),
            "/sources/s1/clusters/c1/status"
        );
    }
}
