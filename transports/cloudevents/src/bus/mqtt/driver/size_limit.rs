//! Infers a packet size limit that the broker enforces but does not announce.

use std::time::Duration;

use tokio::time::Instant;

use super::session_end::SessionEnd;

/// Lifetime of an inferred limit, since the broker's limit may be raised. It is shorter than the
/// retry delay for refused messages.
pub(super) const INFERRED_LIMIT_TTL: Duration = Duration::from_secs(20 * 60);

/// How many connections in a row must close on a large message before its size is blamed.
const SUSPICIOUS_CLOSES: u32 = 5;

/// Packets up to this size are never blamed for a connection that closes without a reason.
const ORDINARY_BYTES: usize = 16 * 1024;

/// A packet size limit, inferred from connections that the broker closed.
#[derive(Clone, Debug, Default)]
pub(super) struct InferredSizeLimit {
    limit: Option<(usize, Instant)>,
    /// The largest packet that the broker has acknowledged recently.
    accepted: Option<(usize, Instant)>,
    /// The packet size that the last connection closed on, and the number of such closes in a row.
    suspect: Option<(usize, u32)>,
}

impl InferredSizeLimit {
    pub(super) fn max_bytes(&self) -> usize {
        match self.limit {
            Some((limit, since)) if since.elapsed() < INFERRED_LIMIT_TTL => limit,
            _ => usize::MAX,
        }
    }

    pub(super) fn learn(&mut self, limit: usize) {
        self.limit = Some((limit.min(self.max_bytes()), Instant::now()));
    }

    /// Resets the count of closes: an outage explains them better than a message does.
    pub(super) const fn record_outage(&mut self) {
        self.suspect = None;
    }

    fn accepted(&self) -> usize {
        match self.accepted {
            Some((bytes, since)) if since.elapsed() < INFERRED_LIMIT_TTL => bytes,
            _ => 0,
        }
    }

    /// Decides why a connection ended, given its largest acknowledged and pending packets.
    ///
    /// Some brokers just close on an oversized packet, which looks like a crash or a cut link. So
    /// size is blamed only if that keeps happening and nothing as large gets through.
    pub(super) fn diagnose(
        &mut self,
        ended: SessionEnd,
        acked: usize,
        pending: usize,
    ) -> SessionEnd {
        if acked >= self.accepted() {
            self.accepted = Some((acked, Instant::now()));
        }
        let harmless = self.accepted().max(ORDINARY_BYTES);
        let suspect = self.suspect.take().filter(|(bytes, _)| *bytes > harmless);
        if pending <= harmless || !ended.may_be_oversized() {
            return ended;
        }
        let closes = suspect.map_or(1, |(_, closes)| closes + 1);
        if closes == SUSPICIOUS_CLOSES {
            return SessionEnd::Oversized(pending);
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
            assert!(
                !size_limit
                    .diagnose(SessionEnd::UnexpectedEof, 500, 200_000)
                    .is_oversized()
            );
        }
        assert!(
            size_limit
                .diagnose(SessionEnd::UnexpectedEof, 500, 200_000)
                .is_oversized()
        );
        assert!(
            !size_limit
                .diagnose(SessionEnd::UnexpectedEof, 500, 100_000)
                .is_oversized()
        );
    }

    #[test]
    fn a_disconnect_with_another_reason_counts_too() {
        use mqtt5_protocol::ReasonCode::{QuotaExceeded, SessionTakenOver};
        for (code, is_blamed) in [(QuotaExceeded, true), (SessionTakenOver, false)] {
            let mut size_limit = InferredSizeLimit::default();
            let mut ends = (0..SUSPICIOUS_CLOSES).map(|_| {
                size_limit.diagnose(SessionEnd::Disconnected(code, String::new()), 0, 140_000)
            });
            assert_eq!(ends.any(|it| it.is_oversized()), is_blamed);
        }
    }

    #[test]
    fn outages_are_not_blamed_on_message_size() {
        let never_blamed = |connection: fn(usize) -> (SessionEnd, usize, usize)| {
            let mut size_limit = InferredSizeLimit::default();
            (0..50).map(connection).all(|(ended, acked, pending)| {
                !size_limit.diagnose(ended, acked, pending).is_oversized()
            })
        };
        // Small messages.
        assert!(never_blamed(|_| (
            SessionEnd::UnexpectedEof,
            0,
            ORDINARY_BYTES
        )));
        // A size that got through once.
        assert!(never_blamed(|n| (
            SessionEnd::UnexpectedEof,
            if n == 0 { 200_000 } else { 0 },
            200_000
        )));
        // Growing messages that each get through on the next connection.
        assert!(never_blamed(|n| (
            SessionEnd::UnexpectedEof,
            n * 20_000,
            (n + 1) * 20_000
        )));
        // Connections that also close while idle.
        assert!(never_blamed(|n| (
            SessionEnd::UnexpectedEof,
            0,
            (n % 2) * 200_000
        )));
        // A frozen link.
        assert!(never_blamed(|_| (
            SessionEnd::Silent(Duration::from_secs(90)),
            0,
            200_000
        )));
    }
}
