//! Reports threads that an actor or a request blocks.
//!
//! Every computation has a budget (`docs/limits.md`), so a stall is a bug. It appears in the log,
//! the metrics and readiness, with the name of the task and its current object.

use std::time::Duration;

use muster_watchdog::{Report, Watchdog};
use tracing::{error, info};

use super::metrics;

/// A thread that has been held this long counts as stalled. All budgets together stay below a
/// second on slow machines.
pub const STALL_LIMIT: Duration = Duration::from_secs(5);

/// Logs and counts stalls until the returned handle is dropped.
///
/// # Errors
///
/// Fails if the watchdog's thread cannot be spawned.
pub fn watch_threads() -> std::io::Result<Watchdog> {
    Watchdog::start(STALL_LIMIT, |report| match report {
        Report::Began(stall) => {
            metrics::stalled(stall.task.role());
            error!(%stall, "thread stalled");
        }
        Report::Ended(stall) => {
            info!(task = %stall.task, thread = stall.thread, "stalled thread resumed");
        }
    })
}

/// Returns a description of each thread that is stalled now.
pub fn stalled() -> Vec<String> {
    let stalls = muster_watchdog::stalls(STALL_LIMIT);
    stalls.iter().map(ToString::to_string).collect()
}
