//! The behaviour that differs between a source's client and an agent's.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_workqueue::Retry;
use tokio::task::JoinHandle;

use super::error::{ReadError, WriteError};
use super::lag::LateSpec;
use super::outbox::{Outbox, OutboxEntry};
use crate::bus::{Delivery, Session};
use crate::{Outgoing, TopicError};

/// The result of encoding an outbox entry.
pub(super) enum Encoded<T> {
    /// The message, its `event` metric label and the resource that it was encoded from.
    Message(Outgoing, &'static str, Option<Arc<T>>),
    /// There is nothing to send.
    Nothing,
    /// The resource cannot be sent until it changes.
    Unsendable(String),
    /// The resource is temporarily unreadable.
    Unavailable(String),
}

impl<T> From<ReadError> for Encoded<T> {
    fn from(error: ReadError) -> Self {
        match error.retry() {
            Retry::Never => Self::Unsendable(error.to_string()),
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

/// The result of handling a message.
pub(super) enum Handled {
    /// The `result` metric label.
    Done(&'static str),
    /// The message was accepted, and this task is storing it.
    Storing(JoinHandle<Result<(), WriteError>>, Option<LateSpec>),
}

impl Handled {
    /// Waits until the message is stored, and returns the `result` metric label.
    pub(super) async fn finished(self) -> Result<&'static str, WriteError> {
        match self {
            Self::Done(label) => Ok(label),
            Self::Storing(write, late) => {
                let stored = write.await;
                drop(late);
                stored.map_err(WriteError::new)?.map(|()| "taken")
            }
        }
    }
}

/// The recipients of resync requests.
#[derive(Clone, Copy)]
pub(super) struct Recipients<'a> {
    /// Peers that have just connected. The store may know nothing of them.
    pub(super) new_peers: &'a BTreeSet<String>,
    /// Whether all known peers are included.
    pub(super) all: bool,
    /// The largest payload that the broker is known to take.
    pub(super) max_bytes: usize,
}

/// Resync requests that are built as they are sent. Those for a million works take 130 MB.
pub(super) type Requests<'a> = Box<dyn Iterator<Item = Outgoing> + Send + 'a>;

/// The role of a client: source or agent.
pub(super) trait Side: Send + Sync + 'static {
    /// The resource type.
    type Resource: Send + Sync;
    /// Whether to repeat the presence message for each new peer.
    const GREETS_PEERS: bool;

    /// Returns the topic filters and the will.
    fn session(&self) -> Session;
    /// Returns the retained message that announces this client as online.
    fn online_presence(&self) -> Option<Outgoing>;
    /// Returns resync requests.
    fn requests(&self, recipients: Recipients<'_>) -> Result<Requests<'_>, TopicError>;
    /// Handles a message. An error triggers a resync.
    fn handle(
        &self,
        delivery: &mut Delivery,
        outbox: &Outbox,
    ) -> impl Future<Output = Result<Handled, WriteError>> + Send;
    /// Encodes a resource. `refusal` is why the broker refused the full message: if it is set, only
    /// a reduced message may be sent.
    fn encode(
        &self,
        uid: &str,
        entry: &OutboxEntry,
        refusal: Option<&str>,
    ) -> impl Future<Output = Encoded<Self::Resource>> + Send;
    /// Runs after the broker has accepted a resource's event.
    fn on_sent(
        &self,
        resource: &Self::Resource,
        outbox: &Outbox,
    ) -> impl Future<Output = ()> + Send;
    /// Returns whether the recipient is known to have what was last sent for a resource.
    fn is_delivered(&self, _uid: &str) -> bool {
        false
    }
    /// Returns whether the server may have answered a resync request before it had registered
    /// this client, as OCM's gRPC server does.
    fn may_have_missed_answers(&self) -> bool {
        false
    }
    /// Reports that a resource cannot be sent until it changes.
    fn unsendable(&self, uid: &str, reason: &str) -> impl Future<Output = ()> + Send;
    /// Runs whenever the connection is established or lost.
    fn connected(&self, online: bool);
}
