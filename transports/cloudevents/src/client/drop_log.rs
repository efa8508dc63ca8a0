//! Logs dropped events, with one warning per reason and sender.

use std::collections::HashSet;
use std::sync::{Mutex, PoisonError};

use tracing::{debug, warn};

/// Maximum number of remembered warnings. Further drops are logged at debug level.
const MAX_ENTRIES: usize = 1_000;

/// The reasons and senders that have already caused a warning.
#[derive(Debug, Default)]
pub(super) struct DropLog(Mutex<HashSet<(&'static str, String)>>);

impl DropLog {
    /// Logs a dropped event. `from` is a topic or a peer.
    pub(super) fn record(&self, kind: &'static str, from: &str, error: &dyn std::fmt::Display) {
        if self.is_first(kind, from) {
            warn!(
                from, kind, %error,
                "dropped an event, suppressing further warnings for this kind and sender"
            );
        } else {
            debug!(from, kind, %error, "dropped an event");
        }
    }

    fn is_first(&self, kind: &'static str, topic: &str) -> bool {
        let mut seen = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        seen.len() < MAX_ENTRIES && seen.insert((kind, topic.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_is_logged_once_per_topic() {
        let drop_log = DropLog::default();
        assert!(drop_log.is_first("type", "a"));
        assert!(!drop_log.is_first("type", "a"));
        assert!(drop_log.is_first("type", "b"));
        assert!(drop_log.is_first("elsewhere", "a"));
        for topic in 0..2 * MAX_ENTRIES {
            drop_log.is_first("type", &topic.to_string());
        }
        assert_eq!(drop_log.0.lock().unwrap().len(), MAX_ENTRIES);
        assert!(!drop_log.is_first("payload", "a"));
    }
}
