//! Client options.

use std::time::Duration;

/// Options for a source or agent client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientOptions {
    /// Interval between resyncs, with ±10% jitter. `None` disables periodic resyncs. As in sdk-go,
    /// the client still resyncs after each subscription.
    pub resync_interval: Option<Duration>,
    /// Maximum number of concurrent sends. An agent uses fewer if its broker is close.
    pub max_in_flight: usize,
    /// Whether to publish presence and subscribe to that of peers.
    pub presence: bool,
    /// Whether the source itself acknowledges an agent's messages, as over gRPC. It then cannot have
    /// missed a resync request, so the agent does not repeat one.
    pub is_direct: bool,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            resync_interval: Some(Duration::from_secs(600)),
            // Enough to keep a broker busy at a few milliseconds of latency, without delaying
            // urgent changes.
            max_in_flight: 64,
            presence: true,
            is_direct: false,
        }
    }
}
