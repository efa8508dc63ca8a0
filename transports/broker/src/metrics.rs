//! The broker's metrics.
//!
//! Dropped messages cannot be counted, because mqtt5 silently drops the oldest message of a full
//! queue and QoS 0 messages for slow clients. `muster_broker_full_queues` warns of that.

use metrics::{counter, gauge};
use muster_metrics::{Label, Metric};

const CONNECTIONS: Metric = Metric::gauge(
    "muster_broker_connections",
    "Clients connected to the embedded MQTT broker.",
);
const CONNECTION_LIMIT: Metric = Metric::gauge(
    "muster_broker_connection_limit",
    "Connections that the embedded MQTT broker allows.",
);
const REFUSED: Metric = Metric::counter(
    "muster_broker_refused_total",
    "Connections, subscriptions and messages that the embedded MQTT broker refused. The log shows \
     `client admitted` and `client refused`; repeated refusals are logged at level `debug`.",
)
.labels(&[Label::one_of(
    "reason",
    &[
        ("tls", "the handshake failed or took more than 10 s"),
        ("protocol", "malformed packet; connection closed"),
        ("version", "the client uses MQTT 3"),
        ("packet_size", "packet too large; connection closed"),
        ("credentials", "wrong user name or password"),
        ("certificate", "unknown client certificate"),
        ("anonymous", "no credentials"),
        ("will", "last will on a forbidden topic"),
        (
            "client_id",
            "the client id is not allowed for this user, is too long, or contains a slash",
        ),
        ("busy", "too many logins awaiting verification"),
        ("sessions", "total or per-user session limit reached"),
        ("connections", "connection limit reached"),
        ("peer", "per-address connection limit reached"),
        (
            "half_open",
            "unauthenticated connection closed to make room for a new one",
        ),
        ("timeout", "no login within 10 s"),
        ("retained", "per-user limit on retained topics reached"),
        ("publish", "message to a forbidden topic"),
        ("subscribe", "subscription to a forbidden topic"),
    ],
)]);
const MESSAGES: Metric = Metric::counter(
    "muster_broker_messages_total",
    "Messages handled by the embedded MQTT broker.",
)
.labels(&[Label::one_of(
    "direction",
    &[
        ("in", "received, including refused messages"),
        ("out", "sent"),
    ],
)]);
const FULL_QUEUES: Metric = Metric::gauge(
    "muster_broker_full_queues",
    "Clients whose queue is full (broker.max_queued_messages). Each new message drops the oldest.",
);

const LOGINS_WAITING: Metric = Metric::gauge(
    "muster_broker_logins_waiting",
    "Logins to the embedded MQTT broker awaiting password verification.",
);
const LARGEST_SHARE: Metric = Metric::gauge(
    "muster_broker_largest_share",
    "Highest fraction of a per-user quota in use. At 1, that user is refused more.",
)
.labels(&[Label::one_of(
    "of",
    &[("sessions", "sessions"), ("retained", "retained topics")],
)]);

/// The metrics of this crate.
pub const METRICS: &[Metric] = &[
    CONNECTIONS,
    CONNECTION_LIMIT,
    REFUSED,
    MESSAGES,
    FULL_QUEUES,
    LOGINS_WAITING,
    LARGEST_SHARE,
];

/// Why something was refused: the label `reason`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Reason {
    Tls,
    Protocol,
    Version,
    PacketSize,
    Credentials,
    Certificate,
    Anonymous,
    Will,
    ClientId,
    Busy,
    Sessions,
    Connections,
    Peer,
    HalfOpen,
    Timeout,
    Retained,
    Publish,
    Subscribe,
}

impl Reason {
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Tls => "tls",
            Self::Protocol => "protocol",
            Self::Version => "version",
            Self::PacketSize => "packet_size",
            Self::Credentials => "credentials",
            Self::Certificate => "certificate",
            Self::Anonymous => "anonymous",
            Self::Will => "will",
            Self::ClientId => "client_id",
            Self::Sessions => "sessions",
            Self::Busy => "busy",
            Self::Connections => "connections",
            Self::Peer => "peer",
            Self::HalfOpen => "half_open",
            Self::Timeout => "timeout",
            Self::Retained => "retained",
            Self::Publish => "publish",
            Self::Subscribe => "subscribe",
        }
    }
}

pub(crate) fn refused(reason: Reason) {
    counter!(REFUSED.name, "reason" => reason.label()).increment(1);
}

pub(crate) fn connected() {
    gauge!(CONNECTIONS.name).increment(1.0);
}

pub(crate) fn disconnected() {
    gauge!(CONNECTIONS.name).decrement(1.0);
}

#[allow(clippy::cast_precision_loss, reason = "no broker has 2^52 clients")]
pub(crate) fn connection_limit(limit: usize) {
    gauge!(CONNECTION_LIMIT.name).set(limit as f64);
}

pub(crate) fn messages(received: u64, sent: u64) {
    counter!(MESSAGES.name, "direction" => "in").increment(received);
    counter!(MESSAGES.name, "direction" => "out").increment(sent);
}

#[allow(clippy::cast_precision_loss, reason = "no broker has 2^52 clients")]
pub(crate) fn full_queues(count: usize) {
    gauge!(FULL_QUEUES.name).set(count as f64);
}

#[allow(clippy::cast_precision_loss, reason = "the queue is bounded")]
pub(crate) fn logins_waiting(count: usize) {
    gauge!(LOGINS_WAITING.name).set(count as f64);
}

#[allow(clippy::cast_precision_loss, reason = "a share is far from 2^52")]
pub(crate) fn largest_share(of: &'static str, taken: usize, share: usize) {
    gauge!(LARGEST_SHARE.name, "of" => of).set(taken as f64 / share.max(1) as f64);
}
