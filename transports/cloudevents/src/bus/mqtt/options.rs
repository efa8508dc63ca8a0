//! MQTT connection options.

use std::fmt;
use std::time::Duration;

use crate::bus::tls::Tls;

/// Options for connecting to a broker.
#[derive(Clone)]
pub struct MqttOptions {
    /// Host and port, or a URL. See [`BrokerAddress`](super::BrokerAddress).
    pub broker: String,
    /// Client ID. Must be unique among connected clients.
    pub client_id: String,
    /// Username, if the broker requires one.
    pub username: Option<String>,
    /// Password.
    pub password: Option<String>,
    /// Ping interval. The connection is closed after 1.5 intervals of silence. Zero disables both.
    pub keep_alive: Duration,
    /// Time limit for connecting, and again for subscribing.
    pub dial_timeout: Duration,
    /// Time for the broker to acknowledge a message that has been sent.
    pub ack_timeout: Duration,
    /// Whether the broker must acknowledge published messages. If not, they can be lost silently.
    pub publish_acks: bool,
    /// Whether received messages are acknowledged to the broker.
    pub subscribe_acks: bool,
    /// TLS settings, or `None` for plain TCP.
    pub tls: Option<Tls>,
    /// Maximum size of a received packet. The broker drops larger ones.
    pub max_bytes: u32,
    /// Initial reconnect delay. Doubles with each failure, with up to 100% jitter added.
    pub initial_backoff: Duration,
    /// Maximum reconnect delay, before jitter.
    pub max_backoff: Duration,
}

impl MqttOptions {
    /// Creates options with sdk-go's defaults, except for the backoff, which starts at 5 s there.
    pub fn new(broker: impl Into<String>, client_id: impl Into<String>) -> Self {
        Self {
            broker: broker.into(),
            client_id: client_id.into(),
            username: None,
            password: None,
            keep_alive: Duration::from_secs(60),
            dial_timeout: Duration::from_secs(60),
            ack_timeout: Duration::from_secs(30),
            publish_acks: true,
            subscribe_acks: true,
            tls: None,
            // A work has at most 500 KB of manifests, plus metadata. Other senders may exceed that.
            max_bytes: 4 * 1024 * 1024,
            initial_backoff: Duration::from_secs(1),
            max_backoff: Duration::from_secs(30),
        }
    }
}

/// Omits the password.
impl fmt::Debug for MqttOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MqttOptions")
            .field("broker", &self.broker)
            .field("client_id", &self.client_id)
            .field("username", &self.username)
            .field("tls", &self.tls)
            .finish_non_exhaustive()
    }
}
