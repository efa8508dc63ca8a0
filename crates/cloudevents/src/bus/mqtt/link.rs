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
        outgoing: Outgoing,
        retain: bool,
        sent: oneshot::Sender<Sent>,
        permit: OwnedSemaphorePermit,
    },
    Acknowledge(u16),
}

/// A message has been written.
pub(super) enum Sent {
    /// It will not be acknowledged.
    Unacknowledged,
    Waiting(oneshot::Receiver<Result<(), Nack>>),
    Failed(PublishError),
}

/// The broker does not take a message.
pub(super) enum Nack {
    Refused { reason: String, for_good: bool },
    TooLarge { bytes: usize },
}

/// A message that waits for its acknowledgement.
pub(super) struct Waiting {
    pub(super) done: oneshot::Sender<Result<(), Nack>>,
    pub(super) bytes: usize,
    /// One of those that may be on their way.
    _permit: OwnedSemaphorePermit,
}

impl Waiting {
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

pub(super) type InFlight = Arc<Mutex<HashMap<u16, Waiting>>>;

pub(super) fn lock(in_flight: &InFlight) -> MutexGuard<'_, HashMap<u16, Waiting>> {
    in_flight.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What publishers need of a connection.
#[derive(Clone)]
pub(super) struct Link {
    pub(super) commands: mpsc::UnboundedSender<Command>,
    /// Bounds what is in `commands`, and what the broker has not acknowledged.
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
            outgoing,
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
            // A command that came as the connection ended may stay in the channel, which lives as
            // long as this does: nobody else would tell.
            () = self.commands.closed() => None,
        };
        let acknowledged = match written {
            Some(Sent::Unacknowledged) => return Ok(()),
            Some(Sent::Waiting(acknowledged)) => acknowledged,
            Some(Sent::Failed(error)) => return Err(error),
            None => return Err(PublishError::Lost),
        };
        match timeout(self.ack_timeout, acknowledged).await {
            Ok(Ok(Ok(()))) => Ok(()),
            Ok(Ok(Err(Nack::Refused { reason, for_good }))) => Err(PublishError::Refused {
                topic,
                reason,
                for_good,
            }),
            Ok(Ok(Err(Nack::TooLarge { bytes }))) => Err(PublishError::TooLarge {
                topic,
                bytes,
                most: bytes - 1,
            }),
            Ok(Err(_)) => Err(PublishError::Lost),
            Err(_) => {
                // Such a broker would never get better: begin anew.
                self.stuck.notify_one();
                Err(PublishError::TimedOut(self.ack_timeout))
            }
        }
    }
}

/// What publishers reach a connection by, while there is one.
#[derive(Clone, Default)]
pub(super) struct Door(Arc<Mutex<Option<Link>>>);

impl Door {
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

impl Publish for Door {
    fn publish(&self, outgoing: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>> {
        async move {
            let link = self.get().ok_or(PublishError::NotConnected)?;
            link.publish(outgoing, retain).await
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Message;

    /// A command that nobody takes out any more, as where a thread was held up while it sent it and
    /// the connection ended meanwhile.
    #[tokio::test]
    async fn who_publishes_as_a_connection_ends_is_told() {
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
        assert_eq!(queue.len(), 1, "it is still there");
    }
}
