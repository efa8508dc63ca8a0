//! Connection limits and timeouts of an HTTP port.

use std::time::Duration;

use crate::open_files::open_file_limit;

/// The open file limit to assume if the system does not report one.
const USUAL_FILE_LIMIT: usize = 1024;

/// Limits on the connections of one port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Maximum number of connections.
    pub total: usize,
    /// Maximum number of connections from one remote IPv4 address or IPv6 /64 that have not
    /// [logged in](super::Visitor::log_in), and of each user there who is not an agent.
    pub per_peer: usize,
    /// Timeout for the TLS handshake.
    pub handshake: Duration,
    /// Timeout for the headers of the first request, as in kube-apiserver.
    pub first_request: Duration,
    /// Timeout between requests, as in kube-apiserver, and for a client that has stopped reading.
    pub idle: Duration,
}

impl Default for ConnectionLimits {
    /// A quarter of the open file limit in total, and a quarter of that per peer.
    fn default() -> Self {
        Self::of_files(open_file_limit().unwrap_or(USUAL_FILE_LIMIT))
    }
}

impl ConnectionLimits {
    fn of_files(files: usize) -> Self {
        let total = (files / 4).clamp(16, 4096);
        Self {
            total,
            per_peer: total / 4,
            handshake: Duration::from_secs(10),
            first_request: Duration::from_secs(32),
            idle: Duration::from_secs(90),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_follow_from_the_files_that_may_be_open() {
        for (files, total) in [(20, 16), (200, 50), (1024, 256), (1 << 20, 4096)] {
            assert_eq!(ConnectionLimits::of_files(files).total, total, "{files}");
        }
    }
}
