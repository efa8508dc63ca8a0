//! Client options.

use std::time::Duration;

/// How a client behaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientOptions {
    /// Pause between two requests for what may have been missed, a tenth more or less at random;
    /// `None` for none beside the one after each subscription, as in sdk-go.
    pub resync_interval: Option<Duration>,
    /// Resources that may be on their way to the broker at a time.
    pub most_in_flight: usize,
    /// Whether it says that it is there, and hears it of the other side.
    pub presence: bool,
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            resync_interval: Some(Duration::from_secs(600)),
            // Enough to keep a broker busy that is some milliseconds away; few enough that what
            // is urgent is not behind much.
            most_in_flight: 64,
            presence: true,
        }
    }
}
