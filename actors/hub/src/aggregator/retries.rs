//! The requests of a set that have failed, and when to retry each.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_fleet::controller::Lane;
use muster_runtime::supervision::{Backoff, BackoffPolicy};
use tokio::time::Instant;

/// A lane keeps its backoff during a retry, until it is removed.
#[derive(Debug, Default)]
pub(super) struct Retries {
    /// The time is `None` once the retry has been taken.
    lanes: BTreeMap<Lane, (Backoff, Option<Instant>)>,
    due: BTreeSet<(Instant, Lane)>,
}

impl Retries {
    /// Records a failure, and returns the delay until its retry.
    pub(super) fn insert(&mut self, lane: Lane) -> Duration {
        let known = self.take(&lane);
        let mut backoff = known.unwrap_or(Backoff::new(BackoffPolicy::REQUEST));
        let delay = backoff.failed();
        let at = Instant::now() + delay;
        self.due.insert((at, lane.clone()));
        self.lanes.insert(lane, (backoff, Some(at)));
        delay
    }

    /// Forgets a lane, and returns its backoff if it had failed.
    pub(super) fn take(&mut self, lane: &Lane) -> Option<Backoff> {
        let (lane, (backoff, at)) = self.lanes.remove_entry(lane)?;
        if let Some(at) = at {
            self.due.remove(&(at, lane));
        }
        Some(backoff)
    }

    /// Forgets a lane that waits for its retry, and returns whether it did.
    pub(super) fn cut_short(&mut self, lane: &Lane) -> bool {
        let is_waiting = self.lanes.get(lane).is_some_and(|it| it.1.is_some());
        is_waiting && self.take(lane).is_some()
    }

    /// Returns the lane whose retry has been due the longest.
    pub(super) fn take_due(&mut self) -> Option<Lane> {
        self.next().filter(|it| *it <= Instant::now())?;
        let (_, lane) = self.due.pop_first()?;
        self.lanes.get_mut(&lane)?.1 = None;
        Some(lane)
    }

    pub(super) fn next(&self) -> Option<Instant> {
        self.due.first().map(|it| it.0)
    }

    /// Forgets the lanes that have had their retry and `are_over`, once there are more than `expected`.
    pub(super) fn prune(&mut self, expected: usize, are_over: impl Fn(&Lane) -> bool) {
        if self.lanes.len() - self.due.len() > expected {
            self.lanes
                .retain(|lane, it| it.1.is_some() || !are_over(lane));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_lane_keeps_its_backoff_during_a_retry_and_the_oldest_is_first() {
        let mut retries = Retries::default();
        let first = retries.insert(Lane::Revisions);
        assert_eq!(retries.take_due(), None);
        tokio::time::advance(first).await;
        tokio::time::advance(retries.insert(Lane::Pins)).await;
        retries.insert(Lane::Record);
        assert!(retries.cut_short(&Lane::Record));
        let due: Vec<_> = std::iter::from_fn(|| retries.take_due()).collect();
        assert_eq!(due, [Lane::Revisions, Lane::Pins]);
        assert!(!retries.cut_short(&Lane::Pins));
        assert!(retries.insert(Lane::Revisions) > BackoffPolicy::REQUEST.first);
    }
}
