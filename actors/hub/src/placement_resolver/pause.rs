//! Limits how often changes of the fleet resolve the placements, and rewrite a large one.
//!
//! One new cluster can shift all of its decisions, and each changed decision makes every set plan
//! its rollout again. Without a pause, a fleet that joins would keep the hub busy.

use std::time::Duration;

use muster_api::placement::{Placement, PlacementDecisionStatus};
use tokio::time::Instant;

/// A pause is this many times as long as the update before it.
const PAUSE_RATIO: u32 = 3;
/// The most that a pause delays the next change.
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// The longest batch of [`FleetChanges`]. Batches that are `hub.deselect_after` apart would split a
/// mass removal into parts that each pass the brake, so this is far below its default.
const MAX_BATCH: Duration = Duration::from_secs(1);

/// The UID and generation of a placement.
type SpecVersion = (Option<String>, Option<i64>);

fn spec_version(placement: &Placement) -> SpecVersion {
    (
        placement.metadata.uid.clone(),
        placement.metadata.generation,
    )
}

/// Returns the version of a placement's spec if its clusters do not fit into one decision.
pub(super) fn spec_if_large(placement: &Placement) -> Option<SpecVersion> {
    let selected = placement.status.as_ref()?.number_of_selected_clusters;
    let is_large = usize::try_from(selected).ok()? > PlacementDecisionStatus::MAX_DECISIONS;
    is_large.then(|| spec_version(placement))
}

/// The pause of one placement.
#[derive(Debug)]
pub(super) struct Pause {
    until: Instant,
    spec: SpecVersion,
}

impl Pause {
    /// Starts the pause after an update that was planned for `spec` and `took` this long.
    pub(super) fn after(took: Duration, spec: SpecVersion) -> Self {
        let until = Instant::now() + MAX_PAUSE.min(took * PAUSE_RATIO);
        Self { until, spec }
    }

    pub(super) fn remaining(&self) -> Duration {
        self.until.saturating_duration_since(Instant::now())
    }

    /// An edit of the placement never waits.
    pub(super) fn applies_to(&self, placement: &Placement) -> bool {
        self.spec == spec_version(placement)
    }
}

/// Batches changes of clusters. Most select no other cluster, such as the taints of an outage, but
/// it takes a pass over the fleet for each placement to find that out.
#[derive(Debug)]
pub(super) struct FleetChanges {
    not_before: Instant,
    is_pending: bool,
}

impl FleetChanges {
    pub(super) fn new() -> Self {
        Self {
            not_before: Instant::now(),
            is_pending: false,
        }
    }

    /// Adds a change. If it starts a batch, returns how long to collect others.
    pub(super) fn add(&mut self) -> Option<Duration> {
        let is_first = !std::mem::replace(&mut self.is_pending, true);
        is_first.then(|| self.not_before.saturating_duration_since(Instant::now()))
    }

    /// Ends the batch.
    pub(super) fn clear(&mut self) {
        self.is_pending = false;
    }

    /// Delays the next batch, because a placement that `took` this long was up to date.
    pub(super) fn found_nothing(&mut self, took: Duration) {
        let now = Instant::now();
        self.not_before = (self.not_before.max(now) + took * PAUSE_RATIO).min(now + MAX_BATCH);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASS: Duration = Duration::from_millis(100);

    #[tokio::test(start_paused = true)]
    async fn changes_wait_together_for_the_passes_of_all_placements() {
        let mut changes = FleetChanges::new();
        changes.found_nothing(PASS);
        changes.found_nothing(PASS);
        assert_eq!(changes.add(), Some(Duration::from_millis(600)));
        assert_eq!(changes.add(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_is_limited_and_a_quiet_fleet_has_none() {
        let mut changes = FleetChanges::new();
        changes.found_nothing(PASS * 1000);
        assert_eq!(changes.add(), Some(MAX_BATCH));
        tokio::time::advance(MAX_BATCH).await;
        changes.clear();
        assert_eq!(changes.add(), Some(Duration::ZERO));
    }
}
