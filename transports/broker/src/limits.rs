//! Per-client and total resource limits.
//!
//! ```
//! use muster_broker::Limits;
//!
//! let limits = Limits { max_connections: 100, ..Limits::default() };
//! assert_eq!(limits.max_packet_size, 1 << 20);
//! ```

use std::time::Duration;

use mqtt5::broker::StorageConfig;
use mqtt5::broker::config::BrokerConfig;

use crate::peers::ConnectionLimits;

/// The limits of a broker.
///
/// One client can hold about `4 × receive_maximum × max_packet_size + max_queued_bytes`: unreleased
/// QoS 2 messages, unacknowledged deliveries, and two send buffers. With the defaults, the worst
/// case is 4 × 32 × 1 MiB + 16 MiB = 144 MiB, or 17 MiB with 10 KiB works. An idle client takes
/// about 50 KiB, so 5,000 take 250 MiB.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Limits {
    /// Maximum packet size in bytes. The default of 1 MiB fits a work of 512,000 bytes even if JSON
    /// escaping doubles it.
    pub max_packet_size: u32,
    /// Maximum number of connections. The default of 5,000 covers 2,000 agents, their stale
    /// connections after a restart, and some sources.
    pub max_connections: usize,
    /// Maximum number of connections per address or IPv6 network. Agents and sources count only until
    /// they have logged in. The default is half of the total.
    pub max_connections_of_peer: usize,
    /// Maximum number of connections that have not logged in. Beyond it, the busiest address loses
    /// its oldest. The default is 512.
    pub max_half_open: usize,
    /// Maximum number of sessions, including offline ones. The default is twice the connection
    /// limit.
    pub max_sessions: usize,
    /// Maximum number of sessions per user, except operators. The default is 8; an agent needs one,
    /// and a source one per process. With [`max_queued_bytes`](Self::max_queued_bytes), it limits a
    /// user's queues to 128 MiB.
    pub max_sessions_of_user: usize,
    /// Maximum time an offline session is kept. The default is an hour, after which a resync is
    /// cheaper than the backlog.
    pub session_expiry: Duration,
    /// Maximum queue length for an offline or slow client. The oldest message is dropped. The
    /// default of 10,000 covers a few changes to each work of a large cluster.
    pub max_queued_messages: usize,
    /// Maximum queue size in bytes. The default of 16 MiB fits 1,600 works of 10 KiB.
    pub max_queued_bytes: usize,
    /// Maximum number of unacknowledged QoS 1 and 2 messages in each direction. The default of 32
    /// allows 1,600 messages per second at a 20 ms round trip.
    pub receive_maximum: u16,
    /// Maximum number of subscriptions per client. The default is 64; an agent has two.
    pub max_subscriptions: usize,
    /// Maximum number of retained messages. The default of 10,000 covers the presence of every
    /// agent.
    pub max_retained_messages: usize,
    /// Maximum number of retained topics per user, not counting wills or operators. The default is
    /// 16; presence needs one.
    pub max_retained_of_user: usize,
    /// Maximum payload of a retained message in bytes. The default of 4 KiB fits a presence event,
    /// and totals 40 MiB for 10,000.
    pub max_retained_size: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_packet_size: 1024 * 1024,
            max_connections: 5_000,
            max_connections_of_peer: 2_500,
            max_half_open: 512,
            max_sessions: 10_000,
            max_sessions_of_user: 8,
            session_expiry: Duration::from_secs(60 * 60),
            max_queued_messages: 10_000,
            max_queued_bytes: 16 * 1024 * 1024,
            receive_maximum: 32,
            max_subscriptions: 64,
            max_retained_messages: 10_000,
            max_retained_of_user: 16,
            max_retained_size: 4 * 1024,
        }
    }
}

/// Maximum number of topic aliases per client.
const TOPIC_ALIASES: u16 = 16;

impl Limits {
    /// Returns the name of the first limit that is zero.
    pub(crate) fn zero(&self) -> Option<&'static str> {
        // mqtt5 would treat zero as unlimited for some of these.
        [
            ("max_packet_size", self.max_packet_size == 0),
            ("max_connections", self.max_connections == 0),
            ("max_connections_of_peer", self.max_connections_of_peer == 0),
            ("max_half_open", self.max_half_open == 0),
            ("max_sessions", self.max_sessions == 0),
            ("max_sessions_of_user", self.max_sessions_of_user == 0),
            ("max_queued_messages", self.max_queued_messages == 0),
            ("max_queued_bytes", self.max_queued_bytes == 0),
            ("receive_maximum", self.receive_maximum == 0),
            ("max_subscriptions", self.max_subscriptions == 0),
            ("max_retained_messages", self.max_retained_messages == 0),
            ("max_retained_of_user", self.max_retained_of_user == 0),
            ("max_retained_size", self.max_retained_size == 0),
        ]
        .into_iter()
        .find_map(|(name, zero)| zero.then_some(name))
    }

    /// Fits the connection limits to the open file limit, with a reserve for the rest of the
    /// process.
    pub(crate) fn connection_limits(&self, files: Option<usize>) -> ConnectionLimits {
        let most = files.map_or(usize::MAX, |files| (files / 4 * 3).max(1));
        let total = self.max_connections.min(most);
        ConnectionLimits {
            total,
            of_peer: self.max_connections_of_peer.min(total),
            half_open: self.max_half_open.min((most / 2).max(1)),
        }
    }

    /// Converts the limits to mqtt5's configuration. We enforce the connection limits ourselves.
    pub(crate) fn config(&self) -> BrokerConfig {
        BrokerConfig {
            bind_addresses: Vec::new(),
            max_packet_size: usize::try_from(self.max_packet_size).unwrap_or(usize::MAX),
            session_expiry_interval: self.session_expiry,
            topic_alias_maximum: TOPIC_ALIASES,
            max_subscriptions_per_client: self.max_subscriptions,
            max_retained_messages: self.max_retained_messages,
            max_retained_message_size: self.max_retained_size,
            // A full channel delays its publisher briefly, once. After that, the queue is used.
            client_channel_capacity: usize::from(self.receive_maximum),
            max_outbound_inflight: self.receive_maximum,
            server_receive_maximum: Some(self.receive_maximum),
            sys_topics_enabled: false,
            storage_config: StorageConfig {
                max_queued_messages_per_client: self.max_queued_messages,
                max_queued_bytes_per_client: self.max_queued_bytes,
                ..StorageConfig::default()
            },
            ..BrokerConfig::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_of_zero_is_named() {
        assert_eq!(Limits::default().zero(), None);
        let zero = Limits {
            receive_maximum: 0,
            ..Limits::default()
        };
        assert_eq!(zero.zero(), Some("receive_maximum"));
    }

    #[test]
    fn the_largest_work_fits_into_a_packet() {
        let limits = Limits::default();
        assert!(limits.max_packet_size >= 2 * 512_000);
        assert!(limits.max_queued_bytes >= limits.max_packet_size as usize);
    }

    #[test]
    fn files_are_left_for_the_rest_of_the_process() {
        let connection_limits = |files| Limits::default().connection_limits(files);
        assert_eq!(connection_limits(None).total, 5_000);
        assert_eq!(connection_limits(Some(1_048_576)), connection_limits(None));
        let few = ConnectionLimits {
            total: 150,
            of_peer: 150,
            half_open: 75,
        };
        assert_eq!(connection_limits(Some(200)), few);
        assert_eq!(connection_limits(Some(usize::MAX)), connection_limits(None));
    }
}
