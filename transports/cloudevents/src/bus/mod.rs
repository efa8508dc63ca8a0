//! Message transports.
//!
//! A [`Bus`] opens a [`Connection`]: a [`Publisher`] and a stream of events. While the receiver is
//! held, the driver connects, subscribes and reconnects with backoff. Messages sent while it is
//! disconnected are lost, so both sides must resync after each
//! [`Subscribed`](BusEvent::Subscribed).

pub mod driver_file;
pub(crate) mod large_object;
#[cfg(feature = "mqtt")]
pub mod loopback;
pub mod mqtt;
pub mod tls;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use muster_workqueue::Retry;
use tokio::sync::mpsc;

#[doc(hidden)]
pub use large_object::within_usual_size;
#[cfg(feature = "mqtt")]
pub use loopback::Loopback;
#[cfg(feature = "mqtt")]
pub use mqtt::Mqtt;
pub use mqtt::MqttOptions;

use crate::{Message, Outgoing};

/// Maximum number of received messages that await handling. The broker holds back the rest.
pub const RECEIVE_WINDOW: usize = 100;

/// A message transport.
pub trait Bus: Send + Sync {
    /// Opens a connection and maintains it on the current runtime.
    ///
    /// # Panics
    ///
    /// Panics if called outside a Tokio runtime.
    fn open(&self, session: Session) -> Connection;
}

/// The subscriptions and will of a connection.
#[derive(Debug, Clone, Default)]
pub struct Session {
    /// Topic filters to subscribe to.
    pub filters: Vec<String>,
    /// A retained message that the broker publishes when the client disconnects.
    pub will: Option<Outgoing>,
}

/// A connection. Ends when `events` is dropped.
#[derive(Debug)]
pub struct Connection {
    /// The sending half.
    pub publisher: Publisher,
    /// Messages and connection changes, in order.
    pub events: mpsc::Receiver<BusEvent>,
}

/// A message or a change in the connection.
#[derive(Debug)]
pub enum BusEvent {
    /// All filters are subscribed. Repeated after every reconnect.
    Subscribed,
    /// A message arrived.
    ///
    /// It is boxed, because every connection reserves room for 32 events.
    Message(Box<Delivery>),
    /// The connection was lost.
    Lost {
        /// The cause.
        reason: String,
        /// Delay before the next attempt.
        retry_in: Duration,
    },
}

/// A received message. Dropping it acknowledges the message.
pub struct Delivery {
    /// The topic that it was published to.
    pub topic: String,
    /// The message.
    pub message: Message,
    done: Option<Box<dyn FnOnce() + Send>>,
}

impl From<Delivery> for BusEvent {
    fn from(delivery: Delivery) -> Self {
        Self::Message(Box::new(delivery))
    }
}

impl Delivery {
    /// Creates a delivery that calls `done` when dropped.
    pub fn new(topic: String, message: Message, done: Option<Box<dyn FnOnce() + Send>>) -> Self {
        Self {
            topic,
            message,
            done,
        }
    }

    /// Takes the message without acknowledging it.
    pub fn take(&mut self) -> Message {
        std::mem::take(&mut self.message)
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivery")
            .field("topic", &self.topic)
            .field("bytes", &self.message.payload.len())
            .finish_non_exhaustive()
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if let Some(done) = self.done.take() {
            done();
        }
    }
}

/// A message was not confirmed by the broker.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// There is no connection.
    #[error("the cloudevents client is not ready")]
    NotConnected,
    /// The connection ended before the acknowledgement. The broker may still have the message.
    #[error("the connection to the server ended before it acknowledged the message")]
    Lost,
    /// The acknowledgement timed out.
    #[error("the server did not acknowledge the message within {0:?}")]
    TimedOut(Duration),
    /// The broker refused the message.
    #[error("the server refused the message for {topic}: {reason}")]
    Refused {
        /// The destination topic.
        topic: String,
        /// The broker's reason.
        reason: String,
        /// Whether the same message would be refused again.
        permanent: bool,
    },
    /// The recipient has too many unread messages, or was writing the same resource.
    #[error("the recipient is busy")]
    Busy,
    /// The message exceeds the broker's size limit.
    #[error("the message for {topic} is {bytes} bytes, over the server's limit of {limit}")]
    TooLarge {
        /// The destination topic.
        topic: String,
        /// The packet size.
        bytes: usize,
        /// The announced or inferred limit, in bytes.
        limit: usize,
    },
    /// The message cannot be encoded as a packet.
    #[error("the message for {topic} cannot be sent: {error}")]
    Malformed {
        /// The destination topic.
        topic: String,
        /// The cause.
        error: String,
    },
}

impl PublishError {
    /// Returns when to publish the same message again.
    pub const fn retry(&self) -> Retry {
        match self {
            Self::TooLarge { .. }
            | Self::Malformed { .. }
            | Self::Refused {
                permanent: true, ..
            } => Retry::Never,
            _ => Retry::Backoff,
        }
    }

    /// Returns whether the connection failed. The driver also reports that as [`BusEvent::Lost`].
    pub const fn is_connection_error(&self) -> bool {
        matches!(self, Self::NotConnected | Self::Lost | Self::TimedOut(_))
    }

    /// Returns the metric label value for this error.
    pub const fn reason(&self) -> &'static str {
        match self {
            Self::NotConnected => "not_connected",
            Self::Lost => "lost",
            Self::TimedOut(_) => "timeout",
            Self::Refused { .. } => "refused",
            Self::Busy => "busy",
            Self::TooLarge { .. } => "too_large",
            Self::Malformed { .. } => "malformed",
        }
    }
}

/// The publishing interface of a driver.
pub trait Publish: Send + Sync {
    /// Publishes a message and waits for the broker to accept it.
    ///
    /// # Errors
    ///
    /// Fails if the broker did not confirm the message.
    fn publish(&self, outgoing: Outgoing, retain: bool) -> BoxFuture<'_, Result<(), PublishError>>;
}

/// A handle for publishing on a connection. Cheap to clone.
#[derive(Clone)]
pub struct Publisher(Arc<dyn Publish>);

impl fmt::Debug for Publisher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Publisher")
    }
}

impl Publisher {
    /// Wraps a driver's publisher.
    pub fn new(driver: impl Publish + 'static) -> Self {
        Self(Arc::new(driver))
    }

    /// Publishes a message and waits for the broker to accept it.
    ///
    /// # Errors
    ///
    /// Fails if the broker did not confirm the message. It may still have been delivered.
    pub async fn publish(&self, outgoing: Outgoing) -> Result<(), PublishError> {
        self.0.publish(outgoing, false).await
    }

    /// Publishes a message that the broker retains for later subscribers.
    ///
    /// # Errors
    ///
    /// Fails if the broker did not confirm the message. It may still have been delivered.
    pub async fn publish_retained(&self, outgoing: Outgoing) -> Result<(), PublishError> {
        self.0.publish(outgoing, true).await
    }
}
