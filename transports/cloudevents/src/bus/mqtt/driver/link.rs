//! The publishers' handle to a broker connection.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::timeout;

use crate::Outgoing;
use crate::bus::{Publish, PublishError};

pub(super) enum Command {
    Publish {
        /// Boxed, because the channel reserves room for 32 commands.
        outgoing: Box<Outgoing>,
        retain: bool,
        sent: oneshot::Sender<Sent>,
        permit: OwnedSemaphorePermit,
    },
    Acknowledge(u16),
}

/// The result of writing a message.
pub(super) enum Sent {
    /// No acknowledgement is expected.
    Unacknowledged,
    AwaitingAck(oneshot::Receiver<Result<(), Nack>>),
    Failed(PublishError),
}

/// The broker's rejection of a message.
pub(super) enum Nack {
    Refused { reason: String, permanent: bool },
    TooLarge { bytes: usize },
}

/// A message that waits for its acknowledgement.
pub(super) struct AwaitingAck {
    pub(super) done: oneshot::Sender<Result<(), Nack>>,
    pub(super) bytes: usize,
    /// The message's slot in the in-flight window.
    _permit: OwnedSemaphorePermit,
}

impl AwaitingAck {
    pub(super) const fn new(
        done: oneshot::Sender<Result<(), Nack>>,
        bytes: usize,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        Self {
            done,
            bytes,
            _permit: permit,
        }
    }
}

pub(super) type InFlight = Arc<Mutex<HashMap<u16, AwaitingAck>>>;

pub(super) fn lock(in_flight: &InFlight) -> MutexGuard<'_, HashMap<u16, AwaitingAck>> {
    in_flight.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A handle for publishing on one connection.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) commands: mpsc::UnboundedSender<Command>,
    /// Limits the number of queued and unacknowledged messages.
    pub(super) window: Arc<Semaphore>,
    pub(super) stuck: Arc<Notify>,
    pub(super) ack_timeout: Duration,
}

impl Link {
    pub(super) async fn publish(
        &self,
        outgoing: Outgoing,
        retain: bool,
    ) -> Result<(), PublishError> {
        let topic = outgoing.topic.clone();
        let permit = self.window.clone().acquire_owned().await;
        let permit = permit.map_err(|_| PublishError::Lost)?;
        let (sent, written) = oneshot::channel();
        let command = Command::Publish {
            outgoing: Box::new(outgoing),
            retain,
            sent,
            permit,
        };
        self.commands
            .send(command)
            .map_err(|_| PublishError::Lost)?;
        let written = tokio::select! {
            biased;
            written = written => written.ok(),
            // A command sent while the connection closes can stay in the channel for as long as
            // this link exists, so its reply would never arrive.
            () = self.commands.closed() => None,
        };
        let acknowledged = match written {
            Some(Sent::Unacknowledged) => return Ok(()),
            Some(Sent::AwaitingAck(acknowledged)) => acknowledged,
            Some(Sent::Failed(error)) => return Err(error),
            None => return Err(PublishError::Lost),
        };
        match timeout(self.ack_timeout, acknowledged).await {
            Ok(Ok(Ok(()))) => Ok(()),
            Ok(Ok(Err(Nack::Refused { reason, permanent }))) => Err(PublishError::Refused {
                topic,
                reason,
                permanent,
            }),
            Ok(Ok(Err(Nack::TooLarge { bytes }))) => Err(PublishError::TooLarge {
                topic,
                bytes,
                limit: bytes - 1,
            }),
            Ok(Err(_)) => Err(PublishError::Lost),
            Err(_) => {
                // The connection is unlikely to recover, so reconnect.
                self.stuck.notify_one();
                Err(PublishError::TimedOut(self.ack_timeout))
            }
        }
    }
}

/// The link to the current connection, if there is one. Shared with publishers.
#[derive(Clone, Default)]
pub(super) struct LinkSlot(Arc<Mutex<Option<Link>>>);

impl LinkSlot {
    pub(super) fn set(&self, link: Option<Link>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = link;
    }

    fn get(&self) -> Option<Link> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }
}

impl Publish for LinkSlot {
    fn publish(&self, outgoing: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        async move {
            let link = self.get().ok_or(PublishError::NotConnected)?;
            link.publish(crate::bus::within_usual_size(outgoing)?, retain)
                .await
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Message;

    /// Simulates a command that is stranded because the connection closed while it was being sent.
    #[tokio::test]
    async fn publishing_on_a_closing_connection_fails() {
        let (commands, mut queue) = mpsc::unbounded_channel();
        let link = Link {
            commands,
            window: Arc::new(Semaphore::new(1)),
            stuck: Arc::new(Notify::new()),
            ack_timeout: Duration::from_secs(30),
        };
        let publishing = tokio::spawn(async move {
            let outgoing = Outgoing {
                topic: "t".to_owned(),
                message: Message::default(),
            };
            link.publish(outgoing, false).await
        });
        while queue.is_empty() {
            tokio::task::yield_now().await;
        }
        queue.close();
        let published = timeout(Duration::from_secs(10), publishing).await;
        assert_eq!(published.unwrap().unwrap(), Err(PublishError::Lost));
        assert_eq!(queue.len(), 1, "the command is still queued");
    }
}
