//! Reasons for states that no condition reports.

/// No controller has processed this generation of the object.
pub const NOT_SEEN: &str = "NotSeen";
/// The cluster's agent is offline.
pub const AGENT_AWAY: &str = muster_api::constants::REASON_AGENT_AWAY;
/// The set or cluster is paused.
pub const PAUSED: &str = muster_api::constants::REASON_PAUSED;
/// The object is being deleted.
pub const DELETING: &str = muster_api::constants::REASON_DELETING;
/// The hub has not created or updated the work yet.
pub const NOT_WRITTEN: &str = "NotWritten";
/// No ManagedClusterSetBinding admits the set's namespace to the cluster.
pub const NOT_BOUND: &str = "NotBound";
/// The hub's store has no room for the work.
pub const NO_ROOM: &str = "NoRoom";
/// The hub's API server refused the work.
pub const WRITE_REFUSED: &str = "WriteRefused";
/// The set has a newer release than the cluster.
pub const BEHIND: &str = "Behind";
/// Other clusters go first.
pub const WAITS_FOR_TURN: &str = "WaitsForTurn";
/// Other clusters must finish soaking first.
pub const WAITS_FOR_SOAK: &str = "WaitsForSoak";
/// A set in `dependsOn` is not healthy in the cluster.
pub const WAITS_FOR_DEPENDENCY: &str = "WaitsForDependency";
/// The cluster is offline or outside its maintenance window, and will follow.
pub const DEFERRED: &str = "Deferred";
/// The rollout exceeded `maxFailures`.
pub const ROLLOUT_STOPPED: &str = "RolloutStopped";
/// The cluster did not succeed in time.
pub const TIMED_OUT: &str = "TimedOut";
/// The placement no longer selects the cluster.
pub const NOT_SELECTED: &str = "NotSelected";
/// The object could not be read.
pub const NOT_READ: &str = "NotRead";
