//! The reasons why a broker connection ends.

use std::time::Duration;

use mqtt5_protocol::ReasonCode;

use super::wire::WireError;
use crate::bus::mqtt::AddressError;
use crate::bus::tls::TlsError;

/// The reason why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum SessionEnd {
    /// The event receiver was dropped.
    #[error("closed")]
    Closed,
    #[error("failed to connect to {broker}: {error}")]
    Dial {
        broker: String,
        error: std::io::Error,
    },
    #[error("no answer from {broker} within {within:?}")]
    DialTimeout { broker: String, within: Duration },
    #[error("invalid broker address: {0}")]
    Address(#[from] AddressError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("the broker refused the connection: {0}")]
    Refused(String),
    #[error("the broker does not support retained messages, reconnecting without them")]
    RetainUnsupported,
    #[error("the broker refused the subscription to {filter}: {reason}")]
    Subscription { filter: String, reason: String },
    #[error("the broker did not acknowledge the subscription within {0:?}")]
    SubscriptionTimeout(Duration),
    #[error("the broker ended the connection: {}", takeover_or(*.0, .1))]
    Disconnected(ReasonCode, String),
    #[error(
        "the broker closed the connection unexpectedly: it is down, or another client has the \
         same client id"
    )]
    UnexpectedEof,
    #[error("the broker keeps closing the connection on a message of {0} bytes")]
    Oversized(usize),
    #[error("the connection to the broker failed: {0}")]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Wire(#[from] WireError),
    #[error("the broker sent nothing for {0:?}")]
    Silent(Duration),
    #[error("the broker did not acknowledge a message within {0:?}")]
    Unacknowledged(Duration),
    #[error("the broker accepted no data for {0:?}")]
    Stalled(Duration),
    #[error("the certificates were replaced")]
    CertificatesRotated,
    #[error("the broker sent an unexpected {0} packet")]
    Unexpected(&'static str),
}

fn takeover_or(code: ReasonCode, text: &str) -> String {
    if code == ReasonCode::SessionTakenOver {
        return "the session was taken over: another client has the same client id".to_owned();
    }
    text.to_owned()
}

impl SessionEnd {
    pub(super) const fn is_takeover(&self) -> bool {
        matches!(self, Self::Disconnected(ReasonCode::SessionTakenOver, _))
    }

    /// Returns whether an oversized message may be the cause. Brokers give all kinds of reasons.
    pub(super) const fn may_be_oversized(&self) -> bool {
        match self {
            Self::Disconnected(code, _) => !matches!(
                code,
                ReasonCode::PacketTooLarge
                    | ReasonCode::SessionTakenOver
                    | ReasonCode::ServerShuttingDown
                    | ReasonCode::ServerBusy
                    | ReasonCode::KeepAliveTimeout
            ),
            other => matches!(other, Self::UnexpectedEof | Self::Io(_)),
        }
    }

    /// Returns whether the broker closed the connection because of an oversized message.
    pub(super) const fn is_oversized(&self) -> bool {
        matches!(
            self,
            Self::Disconnected(ReasonCode::PacketTooLarge, _) | Self::Oversized(_)
        )
    }
}

impl From<mqtt5_protocol::error::MqttError> for SessionEnd {
    fn from(error: mqtt5_protocol::error::MqttError) -> Self {
        Self::Wire(error.into())
    }
}
