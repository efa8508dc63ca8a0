//! Reasons for states that no condition reports.

/// Nobody who should has looked at the object, or at this generation of it.
pub const NOT_SEEN: &str = "NotSeen";
/// The agent of the cluster is away.
pub const AGENT_AWAY: &str = muster_api::constants::REASON_AGENT_AWAY;
/// Somebody paused it.
pub const PAUSED: &str = muster_api::constants::REASON_PAUSED;
/// It is being deleted.
pub const DELETING: &str = muster_api::constants::REASON_DELETING;
/// The hub has not written the work, or not this template.
pub const NOT_WRITTEN: &str = "NotWritten";
/// The hub's API refuses the work.
pub const WRITE_REFUSED: &str = "WriteRefused";
/// Other clusters go first.
pub const WAITS_FOR_TURN: &str = "WaitsForTurn";
/// Other clusters have to stay well for a while first.
pub const WAITS_FOR_SOAK: &str = "WaitsForSoak";
/// More clusters failed than may.
pub const ROLLOUT_STOPPED: &str = "RolloutStopped";
/// The cluster did not succeed in time.
pub const TIMED_OUT: &str = "TimedOut";
/// The placement does not select the cluster any more.
pub const NOT_SELECTED: &str = "NotSelected";
/// The object could not be read.
pub const NOT_READ: &str = "NotRead";
