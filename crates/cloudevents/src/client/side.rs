//! The behaviour that differs between a source's client and an agent's.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_workqueue::Retry;

use super::error::{ReadError, WriteError};
use super::outbox::{Outbox, OutboxEntry};
use crate::bus::{Delivery, Session};
use crate::{Outgoing, TopicError};

/// What a resource becomes when its turn has come.
pub(super) enum Encoded<T> {
    /// This, of this kind, for the resource as it then was.
    Message(Outgoing, &'static str, Option<Arc<T>>),
    /// Nothing: it is not there any more.
    Nothing,
    /// It never can be sent.
    Never(String),
    /// It cannot be read now.
    NotNow(String),
}

impl<T> From<ReadError> for Encoded<T> {
    fn from(error: ReadError) -> Self {
        match error.retry() {
            Retry::Never => Self::Never(error.to_string()),
            _ => Self::NotNow(error.to_string()),
        }
    }
}

/// What makes a source or an agent of a client.
pub(super) trait Side: Send + Sync + 'static {
    /// What it is about.
    type Resource: Send + Sync;

    /// What it listens to, and its will.
    fn session(&self) -> Session;
    /// What it says first, for others to keep.
    fn greeting(&self) -> Option<Outgoing>;
    /// The requests for what it may have missed, of all or of some on the other side.
    fn requests(
        &self,
        of: Option<&BTreeSet<String>>,
    ) -> impl Future<Output = Result<Vec<Outgoing>, TopicError>> + Send;
    /// Takes a message, and gives a word for what became of it. After an error it is asked for again.
    fn take(
        &self,
        delivery: &mut Delivery,
        outbox: &Outbox,
    ) -> impl Future<Output = Result<&'static str, WriteError>> + Send;
    /// Encodes a resource. `refusal` is why the broker refused the full message: if it is set, only
    /// a reduced message may be sent.
    fn encode(
        &self,
        uid: &str,
        entry: &OutboxEntry,
        refusal: Option<&str>,
    ) -> impl Future<Output = Encoded<Self::Resource>> + Send;
    /// The broker has what was said of a resource.
    fn arrived(
        &self,
        resource: &Self::Resource,
        outbox: &Outbox,
    ) -> impl Future<Output = ()> + Send;
    /// A resource cannot be sent as it is.
    fn unsendable(&self, uid: &str, why: &str) -> impl Future<Output = ()> + Send;
    /// The connection is there, from now on and anew, or is gone.
    fn connected(&self, is: bool);
}
