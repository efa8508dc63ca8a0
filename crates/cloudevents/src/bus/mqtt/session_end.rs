//! The reasons why a broker connection ends.

use std::time::Duration;

use mqtt5_protocol::ReasonCode;

use super::tls::TlsError;
use super::wire::WireError;

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(super) enum Ended {
    /// Nobody wants it any more.
    #[error("closed")]
    Closed,
    #[error("failed to connect to {broker}: {error}")]
    Dial {
        broker: String,
        error: std::io::Error,
    },
    #[error("no answer from {broker} within {within:?}")]
    DialTimeout { broker: String, within: Duration },
    #[error("{0} is no address of a broker")]
    Address(String),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("the broker refused the connection: {0}")]
    Refused(String),
    #[error("the broker retains nothing, and will not be asked to")]
    RetainsNothing,
    #[error("the broker refused the subscription to {filter}: {reason}")]
    Subscription { filter: String, reason: String },
    #[error("the broker did not acknowledge the subscription within {0:?}")]
    SubscriptionTimeout(Duration),
    #[error("the broker ended the connection: {}", takeover_or(*.0, .1))]
    Disconnected(ReasonCode, String),
    #[error(
        "the broker closed the connection without a word: it is gone, or another client has the \
         same client id"
    )]
    Hung,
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
    #[error("the broker took nothing for {0:?}")]
    Stalled(Duration),
    #[error("the certificates were replaced")]
    Certificates,
    #[error("the broker sent a {0}, which has no place here")]
    Unexpected(&'static str),
}

fn takeover_or(code: ReasonCode, text: &str) -> String {
    if code == ReasonCode::SessionTakenOver {
        return "the session was taken over: another client has the same client id".to_owned();
    }
    text.to_owned()
}

impl Ended {
    pub(super) const fn is_takeover(&self) -> bool {
        matches!(self, Self::Disconnected(ReasonCode::SessionTakenOver, _))
    }

    /// Whether the broker ended the connection for the size of a message.
    pub(super) const fn is_size(&self) -> bool {
        matches!(
            self,
            Self::Disconnected(ReasonCode::PacketTooLarge, _) | Self::Oversized(_)
        )
    }
}

impl From<mqtt5_protocol::error::MqttError> for Ended {
    fn from(error: mqtt5_protocol::error::MqttError) -> Self {
        Self::Wire(error.into())
    }
}
