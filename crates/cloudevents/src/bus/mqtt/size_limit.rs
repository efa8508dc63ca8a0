//! Infers a packet size limit that the broker enforces but does not announce.

use std::time::Duration;

use tokio::time::Instant;

use super::session_end::Ended;

/// How long a size is too large that a broker has refused: its limits may have been raised. It is
/// less than the time after which what was refused is tried again.
pub(super) const LEARNED_FOR: Duration = Duration::from_secs(20 * 60);

/// How many connections in a row must close on a large message before its size is blamed.
const SUSPICIOUS_CLOSES: u32 = 5;

/// Packets up to this size are never blamed for a connection that closes without a reason.
const ORDINARY_BYTES: usize = 16 * 1024;

/// The largest message that a broker takes, as it has shown by ending a connection.
#[derive(Clone, Debug, Default)]
pub(super) struct InferredSizeLimit {
    limit: Option<(usize, Instant)>,
    /// The largest packet that the broker has acknowledged recently.
    accepted: Option<(usize, Instant)>,
    /// The packet size that the last connection closed on, and the number of such closes in a row.
    suspect: Option<(usize, u32)>,
}

impl InferredSizeLimit {
    pub(super) fn most(&self) -> usize {
        match self.limit {
            Some((most, since)) if since.elapsed() < LEARNED_FOR => most,
            _ => usize::MAX,
        }
    }

    pub(super) fn learn(&mut self, most: usize) {
        self.limit = Some((most.min(self.most()), Instant::now()));
    }

    /// Resets the count of closes: an outage explains them better than a message does.
    pub(super) const fn record_outage(&mut self) {
        self.suspect = None;
    }

    fn accepted(&self) -> usize {
        match self.accepted {
            Some((bytes, since)) if since.elapsed() < LEARNED_FOR => bytes,
            _ => 0,
        }
    }

    /// Decides why a connection ended, given its largest acknowledged and pending packets.
    ///
    /// Some brokers just close on an oversized packet, which looks like a crash or a cut link. So
    /// size is blamed only if that keeps happening and nothing as large gets through.
    pub(super) fn diagnose(&mut self, ended: Ended, acked: usize, pending: usize) -> Ended {
        if acked >= self.accepted() {
            self.accepted = Some((acked, Instant::now()));
        }
        let harmless = self.accepted().max(ORDINARY_BYTES);
        let suspect = self.suspect.take().filter(|(bytes, _)| *bytes > harmless);
        if pending <= harmless || !matches!(ended, Ended::Hung | Ended::Io(_)) {
            return ended;
        }
        let closes = suspect.map_or(1, |(_, closes)| closes + 1);
        if closes == SUSPICIOUS_CLOSES {
            return Ended::Oversized(pending);
        }
        self.suspect = Some((pending, closes));
        ended
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_closes_on_a_large_message_are_blamed_on_its_size() {
        let mut size_limit = InferredSizeLimit::default();
        for _ in 1..SUSPICIOUS_CLOSES {
            assert!(!size_limit.diagnose(Ended::Hung, 500, 200_000).is_size());
        }
        assert!(size_limit.diagnose(Ended::Hung, 500, 200_000).is_size());
        assert!(!size_limit.diagnose(Ended::Hung, 500, 100_000).is_size());
    }

    #[test]
    fn outages_are_not_blamed_on_message_size() {
        let never_blamed = |connection: fn(usize) -> (Ended, usize, usize)| {
            let mut size_limit = InferredSizeLimit::default();
            (0..50).map(connection).all(|(ended, acked, pending)| {
                !size_limit.diagnose(ended, acked, pending).is_size()
            })
        };
        // Small messages.
        assert!(never_blamed(|_| (Ended::Hung, 0, ORDINARY_BYTES)));
        // A size that got through once.
        assert!(never_blamed(|n| (
            Ended::Hung,
            if n == 0 { 200_000 } else { 0 },
            200_000
        )));
        // Growing messages that each get through on the next connection.
        assert!(never_blamed(|n| (
            Ended::Hung,
            n * 20_000,
            (n + 1) * 20_000
        )));
        // Connections that also close while idle.
        assert!(never_blamed(|n| (Ended::Hung, 0, (n % 2) * 200_000)));
        // A frozen link.
        assert!(never_blamed(|_| (
            Ended::Silent(Duration::from_secs(90)),
            0,
            200_000
        )));
    }
}
