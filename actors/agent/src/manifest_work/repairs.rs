//! When a work looks for drift after a change of one of its objects.

use std::time::Duration;

use muster_runtime::supervision::{Backoff, BackoffPolicy};
use tokio::time::Instant;

const POLICY: BackoffPolicy = BackoffPolicy {
    first: Duration::from_millis(20),
    max: Duration::from_secs(60),
    reset_after: Duration::from_secs(180),
};

/// Harmless edits may delay the repair of a harmful one only a little.
const NEEDLESS_POLICY: BackoffPolicy = BackoffPolicy {
    max: Duration::from_secs(4),
    ..POLICY
};

/// What a change of an object means.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    /// Only a pass can tell whether it needs a repair.
    Edit,
    /// It needs one.
    Deletion,
}

/// Repairs back off, because another controller may change the object again after each one. Passes that
/// find nothing back off separately, and never delay the repair of a deletion.
#[derive(Debug)]
pub(super) struct RepairPace {
    needed: (Backoff, Instant),
    needless: (Backoff, Instant),
}

impl RepairPace {
    pub(super) fn new() -> Self {
        let fresh = |policy| (Backoff::new(policy), Instant::now());
        Self {
            needed: fresh(POLICY),
            needless: fresh(NEEDLESS_POLICY),
        }
    }

    /// Returns how long the pass for a change waits.
    pub(super) fn delay(&self, change: Change) -> Duration {
        let due = match change {
            Change::Edit => self.needed.1.max(self.needless.1),
            Change::Deletion => self.needed.1,
        };
        due.saturating_duration_since(Instant::now())
            .max(POLICY.first)
    }

    /// Records the end of the pass for a change.
    pub(super) fn passed(&mut self, change: Change, has_repaired: bool) {
        let (backoff, due) = if has_repaired || change == Change::Deletion {
            &mut self.needed
        } else {
            &mut self.needless
        };
        *due = Instant::now() + backoff.failed();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_needed_repair_delays_another_for_long() {
        let mut pace = RepairPace::new();
        for (has_repaired, is_at_once) in [(false, true), (true, false)] {
            (0..12).for_each(|_| pace.passed(Change::Edit, has_repaired));
            assert_eq!(
                pace.delay(Change::Edit) > Duration::from_secs(10),
                has_repaired
            );
            assert_eq!(pace.delay(Change::Deletion) == POLICY.first, is_at_once);
        }
    }
}
