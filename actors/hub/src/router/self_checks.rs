//! Gives each replica set a turn for its [`SelfCheck`].
//!
//! To list the works of one set, kube-apiserver filters those of all sets. The cost of a round thus
//! grows faster than the fleet, so a large hub takes longer for it instead of falling behind.

use std::time::Duration;

use actix::WeakRecipient;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

use crate::set_messages::SelfCheck;

/// The pause after a check is this many times as long as the check, so checks get 2% of the time.
const PAUSE_RATIO: u32 = 49;

/// Checks `sets` one by one. Neither a check nor its pause delays the next by more than `limit`.
pub(super) async fn check_in_turn(sets: Vec<WeakRecipient<SelfCheck>>, limit: Duration) {
    for set in sets {
        let Some(check) = set.upgrade().map(|set| set.send(SelfCheck)) else {
            continue; // the set has been deleted
        };
        let started = Instant::now();
        if timeout(limit, check).await.is_err() {
            debug!(?limit, "self-check timed out, continuing with the next set");
        } else {
            sleep(limit.min(started.elapsed() * PAUSE_RATIO)).await;
        }
    }
}
