//! The contributions of works and clusters to a set's counters.

use crate::replicaset::inputs::WorkFacts;
use crate::rollout::{ClusterState, ConditionFacts, Truth, cluster_state, has_apply_failed};

/// The [`Counts`] of a single work, packed into two bytes. Each counter is 0 or 1.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct PackedCounts(u16);

impl PackedCounts {
    pub(crate) fn pack(counts: Counts) -> Self {
        let mut bits = 0;
        let mut bit = 1;
        let mut copy = Counts::default();
        copy.zip_with(counts, |_, number| {
            if number > 0 {
                bits |= bit;
            }
            bit <<= 1;
        });
        Self(bits)
    }

    pub(crate) fn unpack(self) -> Counts {
        let mut counts = Counts::default();
        let mut bits = self.0;
        counts.zip_with(Counts::default(), |number, _| {
            *number = u32::from(bits & 1);
            bits >>= 1;
        });
        counts
    }

    /// Returns whether the work is counted and has the current template.
    pub(crate) const fn is_current(self) -> bool {
        self.0 & 2 != 0 // `updated`, the second field in `Counts::zip_with`
    }

    pub(crate) const fn is_counted(self) -> bool {
        self.0 != 0
    }
}

/// A work's contribution to its placement's counters, or a sum of contributions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    pub(crate) total: u32,
    pub(crate) updated: u32,
    pub(crate) applied: u32,
    pub(crate) available: u32,
    pub(crate) progressing: u32,
    /// Degraded by a rule or contested, and not failed.
    pub(crate) degraded: u32,
    /// Failed to apply.
    pub(crate) failed: u32,
    /// Of those, the ones whose failure is not final.
    pub(crate) retrying: u32,
    /// Applied with an object missing, but neither failed nor degraded.
    pub(crate) unavailable: u32,
    pub(crate) succeeded: u32,
    /// Both succeeded and degraded.
    pub(crate) succeeded_degraded: u32,
    /// Has left objects on the cluster, whichever template it has.
    pub(crate) kept: u32,
}

impl Counts {
    pub(crate) fn from_work(work: &WorkFacts, current: bool) -> Self {
        // Ignore conditions from an earlier generation.
        let count_true = |condition: Option<ConditionFacts>| {
            let is_true = |facts: ConditionFacts| {
                let is_current = facts
                    .observed_generation
                    .is_none_or(|seen| seen == work.generation);
                is_current && facts.status == Truth::True
            };
            u32::from(condition.is_some_and(is_true))
        };
        let mut counts = Self {
            total: 1,
            kept: u32::from(work.conditions.has_kept_objects),
            ..Self::default()
        };
        if current {
            let (state, _) = cluster_state(work.generation, &work.conditions);
            counts.updated = 1;
            counts.applied = count_true(work.conditions.applied);
            counts.available = count_true(work.conditions.available);
            let is_false = |condition: Option<ConditionFacts>| {
                condition.is_some_and(|facts| {
                    facts.status == Truth::False
                        && facts.observed_generation == Some(work.generation)
                })
            };
            let failed = has_apply_failed(work.generation, &work.conditions);
            // No rollback ends a fight, so that is no failure of the rollout.
            let is_contested = work.conditions.is_contested && counts.applied == 1;
            let degraded = !failed && (count_true(work.conditions.degraded) == 1 || is_contested);
            let unavailable = !failed && !degraded && is_false(work.conditions.available);
            let succeeded = state == ClusterState::Succeeded;
            if work.conditions.has_health && !succeeded {
                counts.available = 0;
            }
            counts.failed = u32::from(failed);
            counts.retrying = u32::from(failed && state != ClusterState::Failed);
            counts.degraded = u32::from(degraded);
            counts.unavailable = u32::from(unavailable);
            counts.succeeded = u32::from(succeeded);
            counts.succeeded_degraded = u32::from(succeeded && degraded);
            // Differs from upstream: without a condition rule named `Progressing`, an applied work
            // counts as progressing until it is available.
            counts.progressing = match work.conditions.progressing {
                Some(_) => count_true(work.conditions.progressing),
                None => u32::from(state == ClusterState::Progressing),
            };
        }
        counts
    }

    /// Returns whether a work with this contribution is healthy with the release that it has.
    pub(crate) fn is_healthy(self, work: &WorkFacts) -> bool {
        let own = if self.updated > 0 {
            self
        } else {
            Self::from_work(work, true)
        };
        own.succeeded > 0 && own.degraded + own.failed + own.unavailable == 0
    }

    /// Merges a cluster's contributions, one for each placement that requires a work there. The
    /// worst state wins.
    pub(crate) fn merge(contributions: impl Iterator<Item = Self>) -> Self {
        let mut sum = Self::default();
        let mut placements = 0;
        for counts in contributions {
            sum.add(counts);
            placements += 1;
        }
        let any = |number: u32| number.min(1);
        let all = |number: u32| u32::from(placements > 0 && number == placements);
        let failed = any(sum.failed);
        let degraded = any(sum.degraded) * (1 - failed);
        let succeeded = all(sum.succeeded);
        Self {
            total: any(sum.total),
            updated: all(sum.updated),
            applied: all(sum.applied),
            available: all(sum.available),
            progressing: any(sum.progressing),
            degraded,
            failed,
            retrying: failed * u32::from(sum.retrying == sum.failed),
            unavailable: any(sum.unavailable) * (1 - failed) * (1 - degraded),
            succeeded,
            succeeded_degraded: succeeded * degraded * any(sum.succeeded_degraded),
            kept: any(sum.kept),
        }
    }

    fn zip_with(&mut self, other: Self, mut change: impl FnMut(&mut u32, u32)) {
        change(&mut self.total, other.total);
        change(&mut self.updated, other.updated);
        change(&mut self.applied, other.applied);
        change(&mut self.available, other.available);
        change(&mut self.progressing, other.progressing);
        change(&mut self.degraded, other.degraded);
        change(&mut self.failed, other.failed);
        change(&mut self.unavailable, other.unavailable);
        change(&mut self.succeeded, other.succeeded);
        change(&mut self.succeeded_degraded, other.succeeded_degraded);
        change(&mut self.kept, other.kept);
        change(&mut self.retrying, other.retrying);
    }

    pub(crate) fn add(&mut self, other: Self) {
        self.zip_with(other, |number, more| *number += more);
    }

    pub(crate) fn subtract(&mut self, other: Self) {
        self.zip_with(other, |number, less| *number -= less);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_counts_round_trip() {
        let all = Counts {
            retrying: 1,
            total: 1,
            updated: 1,
            applied: 1,
            available: 1,
            progressing: 1,
            degraded: 1,
            failed: 1,
            unavailable: 1,
            succeeded: 1,
            succeeded_degraded: 1,
            kept: 1,
        };
        let some = Counts {
            total: 1,
            degraded: 1,
            succeeded_degraded: 1,
            ..Counts::default()
        };
        for counts in [Counts::default(), some, all] {
            assert_eq!(PackedCounts::pack(counts).unpack(), counts);
        }
        assert!(!PackedCounts::pack(some).is_current() && PackedCounts::pack(all).is_current());
        assert!(
            !PackedCounts::pack(Counts::default()).is_counted()
                && PackedCounts::pack(some).is_counted()
        );
    }
}
