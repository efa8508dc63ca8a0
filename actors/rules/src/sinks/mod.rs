//! Destinations for the events of watch rules.
//!
//! A sink receives one batch at a time, on a worker, and returns once the batch is stored. A failed
//! batch is retried, so a sink may see an event twice, with the same sequence number.

mod body;
#[cfg(feature = "git")]
mod git;
#[cfg(feature = "git")]
mod git_contents;
mod log;
mod mqtt;
mod secrets;
mod sink;

use muster_metrics::Metric;

#[cfg(feature = "git")]
pub use git::GitSinks;
pub use log::{LogSinks, LogTarget};
pub use mqtt::MqttSinks;
pub use sink::{Sink, SinkError, SinkFactory, Stored};

/// The metrics of sinks.
#[cfg(feature = "git")]
pub const METRICS: &[Metric] = &[git::SKIPPED, mqtt::SKIPPED];
/// The metrics of sinks.
#[cfg(not(feature = "git"))]
pub const METRICS: &[Metric] = &[mqtt::SKIPPED];

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::secrets::PLAIN_SECRETS;
    use super::*;

    #[test]
    fn unencrypted_sinks_refuse_secrets_by_default() {
        let log = || LogSinks::new(LogTarget::Stdout);
        let mqtt = || MqttSinks::new("t", BTreeMap::new());
        let refused = vec![(("", "secrets"), PLAIN_SECRETS)];
        assert_eq!(
            (log().refuses(), mqtt().refuses()),
            (refused.clone(), refused)
        );
        assert_eq!(log().plain_secrets(true).refuses(), []);
        assert_eq!(mqtt().plain_secrets(true).refuses(), []);
    }
}
