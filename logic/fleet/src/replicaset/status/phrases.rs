//! The phrases of a set's messages.

/// Ends the cause of a failure that cannot be rolled back.
pub(crate) const NO_ROLLBACK_TARGET: &str = ", and there is no revision to go back to";
/// Starts the error that keeps the hub from storing revisions.
pub(crate) const REVISIONS_NOT_KEPT: &str = "revisions are not kept";
pub(crate) const OFFLINE_SINCE: &str = "has been offline since";
pub(crate) const STOPPED: &str = "Rollout is stopped";
pub(crate) const PAUSED_TO_WAIT: &str = "Rollout is paused to wait";
pub(crate) const TIMED_OUT_IN: &str = "timed out in ";
pub(crate) const NOT_RENDERED_IN: &str = "not rendered in ";
pub(crate) const ROLLED_BACK_IN: &str = "rolled back in ";
pub(crate) const UNKNOWN_IN: &str = "unknown in ";
pub(crate) const WAITING_FOR: &str = "waiting for ";
pub(crate) const DELETION_WAITS_FOR: &str = "deletion waits for ";
pub(crate) const NO_UPDATES_FOR: &str = "no updates for ";
pub(crate) const STAY_UNTIL_PLACEMENT: &str = " stay until placement ";

/// Counts the clusters in which a set is available.
pub(crate) fn availability(available: i64, desired: i64) -> String {
    format!("ManifestWorks available in {available}/{desired} clusters")
}
