//! Methods that were released under another name.

#![allow(clippy::missing_errors_doc, reason = "each refers to its successor")]

use jiff::Timestamp;
use muster_workqueue::Retry;
use tokio::sync::watch;

use crate::bus::PublishError;
use crate::client::{AgentClient, AgentStore};
use crate::resync::{ResourceVersions, StatusHashes};
use crate::{Agent, Codec, Dialect, Event, Outgoing, Source, TopicError};

impl PublishError {
    /// See [`Self::retry`].
    #[deprecated(note = "use `retry`")]
    pub const fn is_final(&self) -> bool {
        matches!(self.retry(), Retry::Never)
    }

    /// See [`Self::is_connection_error`].
    #[deprecated(note = "use `is_connection_error`")]
    pub const fn is_of_connection(&self) -> bool {
        self.is_connection_error()
    }
}

impl Dialect {
    /// See [`Self::source_topic`].
    #[deprecated(note = "use `source_topic`")]
    pub fn topic_of_source(&self, source: &str, event: &Event) -> Result<String, TopicError> {
        self.source_topic(source, event)
    }

    /// See [`Self::agent_topic`].
    #[deprecated(note = "use `agent_topic`")]
    pub fn topic_of_agent(&self, cluster: &str, event: &Event) -> Result<String, TopicError> {
        self.agent_topic(cluster, event)
    }
}

impl<C: Codec> Source<C> {
    /// See [`Self::resync_requests`].
    #[deprecated(note = "use `resync_requests`")]
    pub fn ask(&self, cluster: &str, known: StatusHashes) -> Result<Vec<Outgoing>, TopicError> {
        self.resync_requests(cluster, known)
    }
}

impl<C: Codec> Agent<C> {
    /// See [`Self::resync_requests`].
    #[deprecated(note = "use `resync_requests`")]
    pub fn ask(&self, own: &ResourceVersions) -> Result<Vec<Outgoing>, TopicError> {
        self.resync_requests(own)
    }
}

impl<C: Codec, S: AgentStore<Resource = C::Resource>> AgentClient<C, S> {
    /// See [`Self::source_seen_since`].
    #[deprecated(note = "use `source_seen_since`")]
    pub fn heard(&self) -> watch::Receiver<Option<Timestamp>> {
        self.source_seen_since()
    }
}
