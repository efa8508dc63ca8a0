//! Bounded sending of messages, and ordered shutdown.

use std::fmt;
use std::hash::Hash;
use std::time::Duration;

use actix::dev::ToEnvelope;
use actix::prelude::SendError;
use actix::{Actor, Addr, Handler, Message, Recipient};
use muster_workqueue::Coalescer;

use super::metrics;

/// A message that a mailbox refused. The sender must retry unless losing it is harmless.
pub enum Refused<M> {
    /// The mailbox is full.
    Full(M),
    /// The actor has stopped.
    Closed(M),
}

impl<M> Refused<M> {
    /// Returns the message.
    pub fn into_inner(self) -> M {
        match self {
            Self::Full(message) | Self::Closed(message) => message,
        }
    }
}

impl<M> fmt::Debug for Refused<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full(_) => "Full",
            Self::Closed(_) => "Closed",
        })
    }
}

/// A destination for [`tell`]: an [`Addr`] or a [`Recipient`].
pub trait Mailbox<M> {
    /// Enqueues `message` without waiting. Prefer [`tell`], which also counts refusals.
    ///
    /// # Errors
    ///
    /// Returns the message if the mailbox is full or closed.
    fn offer(&self, message: M) -> Result<(), SendError<M>>;
}

impl<A, M> Mailbox<M> for Addr<A>
where
    A: Actor + Handler<M>,
    A::Context: ToEnvelope<A, M>,
    M: Message<Result: Send> + Send + 'static,
{
    fn offer(&self, message: M) -> Result<(), SendError<M>> {
        self.try_send(message)
    }
}

impl<M: Message<Result: Send> + Send> Mailbox<M> for Recipient<M> {
    fn offer(&self, message: M) -> Result<(), SendError<M>> {
        self.try_send(message)
    }
}

/// Puts `message` into the mailbox without waiting; unlike `do_send` it respects the mailbox's
/// limit, and counts what is refused in `muster_actor_mail_refused_total`.
///
/// # Errors
///
/// Returns the message if the mailbox is full or the actor has stopped.
pub fn tell<M>(mailbox: &impl Mailbox<M>, message: M) -> Result<(), Refused<M>> {
    mailbox.offer(message).map_err(|error| {
        let reason = if matches!(error, SendError::Full(_)) {
            "full"
        } else {
            "closed"
        };
        let message = short_name::<M>();
        metrics::mail_refused(message, reason);
        match error {
            SendError::Full(message) => Refused::Full(message),
            SendError::Closed(message) => Refused::Closed(message),
        }
    })
}

/// Enqueues `message` even if the mailbox is full. Drops it if the actor has stopped.
///
/// Use this only if the sender cannot retry and something else bounds the number of messages, such
/// as one release per acquired resource.
pub fn tell_past_limit<A: Actor, M>(addr: &Addr<A>, message: M)
where
    Addr<A>: Mailbox<M>,
{
    // actix always accepts the first message from a new clone of an address.
    let _ = addr.clone().offer(message);
}

/// Returns the name of a type without its path, for use as a metric label.
fn short_name<M>() -> &'static str {
    let full = std::any::type_name::<M>();
    full.rsplit("::").next().unwrap_or(full)
}

/// Holds refused messages for a retry, keeping the newest per key.
///
/// Use it for messages that carry complete state. The owner calls [`Outbox::flush`] from a timer
/// until the outbox is empty.
#[derive(Debug)]
pub struct Outbox<K, M> {
    held: Coalescer<K, M>,
}

impl<K, M> Default for Outbox<K, M> {
    fn default() -> Self {
        Self {
            held: Coalescer::new(),
        }
    }
}

impl<K: Eq + Hash + Clone, M: Message + Send + 'static> Outbox<K, M>
where
    M::Result: Send,
{
    /// Sends `message`, or holds it under `key` if the mailbox is full. Drops it if the actor has
    /// stopped.
    pub fn tell<A>(&mut self, key: K, addr: &Addr<A>, message: M)
    where
        A: Actor + Handler<M>,
        A::Context: ToEnvelope<A, M>,
    {
        // Anything held for this key is older than `message`.
        self.held.remove(&key);
        if let Err(Refused::Full(message)) = tell(addr, message) {
            self.held.push(key, message);
        }
    }

    /// Retries all held messages. `find` returns the recipient for a key, or `None` if it is gone.
    ///
    /// The address is borrowed, because actix lets every new clone exceed the mailbox limit.
    pub fn flush<'a, A>(&mut self, find: impl Fn(&K) -> Option<&'a Addr<A>>)
    where
        A: Actor + Handler<M>,
        A::Context: ToEnvelope<A, M>,
    {
        for (key, message) in self.held.drain() {
            if let Some(addr) = find(&key) {
                self.tell(key, addr, message);
            }
        }
    }

    /// Drops the message held for `key`.
    pub fn forget(&mut self, key: &K) {
        self.held.remove(key);
    }

    /// Returns whether no message is held.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }
}

/// Asks an actor to flush pending work, stop its children and stop. It replies when it is done.
#[derive(Debug, Clone, Copy, Message)]
#[rtype(result = "()")]
pub struct Stop;

/// Sends [`Stop`] and waits up to `limit` for the reply. Returns whether the actor stopped in time
/// or had already stopped.
pub async fn stop<A>(addr: &Addr<A>, limit: Duration) -> bool
where
    A: Actor + Handler<Stop>,
    A::Context: ToEnvelope<A, Stop>,
{
    tokio::time::timeout(limit, addr.send(Stop)).await.is_ok()
}
