//! Collects one message per subscriber, and keeps it while the subscriber's mailbox is full.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use actix::{Message, Recipient};
use muster_runtime::supervision::{Refused, tell};

use crate::subscription::Subscriber;

/// Delay before resending a message that a full mailbox refused.
pub(crate) const RESEND_DELAY: Duration = Duration::from_millis(50);

/// Unsent messages by subscriber. Each message coalesces its entries, which bounds its size.
#[derive(Debug)]
pub(crate) struct Batches<M: Message<Result = ()> + Send> {
    recipient: fn(&Subscriber) -> &Recipient<M>,
    ready: HashMap<u64, (Arc<Subscriber>, M)>,
    /// Kept apart so that a slow subscriber adds no work to each flush.
    refused: HashMap<u64, (Arc<Subscriber>, M)>,
}

impl<M: Message<Result = ()> + Default + Send + 'static> Batches<M> {
    pub(crate) fn new(recipient: fn(&Subscriber) -> &Recipient<M>) -> Self {
        Self {
            recipient,
            ready: HashMap::new(),
            refused: HashMap::new(),
        }
    }

    /// Returns the next message for `subscriber`, to add entries to.
    pub(crate) fn next_for(&mut self, subscriber: &Arc<Subscriber>) -> &mut M {
        let new = || (Arc::clone(subscriber), M::default());
        let (_, message) = match self.refused.get_mut(&subscriber.id) {
            Some(refused) => refused,
            None => self.ready.entry(subscriber.id).or_insert_with(new),
        };
        message
    }

    /// Returns the message that waits for room in the mailbox of `subscriber`.
    pub(crate) fn refused_by(&mut self, subscriber: &Subscriber) -> Option<&mut M> {
        self.refused
            .get_mut(&subscriber.id)
            .map(|(_, message)| message)
    }

    pub(crate) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    pub(crate) fn has_refused(&self) -> bool {
        !self.refused.is_empty()
    }

    /// Sends the new messages. Those for stopped subscribers are dropped.
    pub(crate) fn flush(&mut self) {
        for (id, (subscriber, message)) in std::mem::take(&mut self.ready) {
            if let Err(Refused::Full(message)) = tell((self.recipient)(&subscriber), message) {
                self.refused.insert(id, (subscriber, message));
            }
        }
    }

    /// Sends all messages, including those that were refused before.
    pub(crate) fn resend(&mut self) {
        self.ready.extend(std::mem::take(&mut self.refused));
        self.flush();
    }
}
