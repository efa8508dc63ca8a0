//! Limits how often changes of the fleet rewrite the decisions of a large placement.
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
