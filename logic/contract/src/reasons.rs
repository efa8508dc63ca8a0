//! The condition types and reasons of works that OCM lacks. See also the [notes](crate::conditions::notes).

/// Work condition: some or all manifests are left out of the status.
pub const STATUS_TRUNCATED: &str = "StatusTruncated";
/// Manifest condition: applying the manifest would change the object.
pub const MANIFEST_DRIFTED: &str = "Drifted";
/// Type of the muster-specific condition that lists skipped rules. It is True while there are any.
///
/// Differs from upstream: there, a rule may set one of the agent's own conditions, and the two
/// overwrite each other on every sync.
pub const CONDITION_RULES_REFUSED: &str = "ConditionRulesRefused";

/// `StatusTruncated` is True: the full status could not be delivered.
pub const STATUS_NOT_SENDABLE: &str = "StatusNotSendable";
/// The reason of conditions from the health rules.
pub const HEALTH_EVALUATED: &str = "HealthEvaluated";
/// Applied is True: muster's agent has applied a work that has stand-ins for other agents.
///
/// Differs from upstream, whose agent puts its own reason back. That shows the hub a switch of agents.
pub const REASON_APPLIED_WITH_EXTENSIONS: &str = "AppliedWithExtensions";
/// Applied is Unknown: a hook has not finished.
pub const REASON_WAITING_FOR_HOOK: &str = "WaitingForHook";
/// Applied is False: the manifest would replace the values of a Secret that data needs.
pub const REASON_KEY_PROTECTED: &str = "KeyProtected";
/// Applied is Unknown: a restore of the hub has brought the spec back, and the cluster stays as it is.
pub const REASON_HELD_AFTER_RESTORE: &str = "HeldAfterRestore";
/// Applied is False: the cluster has works from the same hub under another name.
pub const REASON_CLUSTER_HAS_ANOTHER_NAME: &str = "ClusterHasAnotherName";
/// Applied is Unknown: the cluster has yet to serve a new type, or to remove an earlier object.
pub const REASON_WAITING_FOR_CLUSTER: &str = "WaitingForCluster";
/// Applied is False: the hub cannot send the work to its agent.
pub const NOT_SENDABLE: &str = "NotSendable";

/// A work is deleted because another work of its set holds its objects.
pub const REASON_WORK_REPLACED: &str = "WorkReplaced";
/// A work is deleted because its set has fewer parts.
pub const REASON_PART_REMOVED: &str = "PartRemoved";
/// A work is deleted because a rollback has fewer parts.
pub const REASON_PART_ROLLED_BACK: &str = "RolledBack";
/// Applied is False: the release has failed, and the objects that it took over have their values back.
pub const REASON_TAKEOVER_UNDONE: &str = "TakeoverUndone";
/// Applied is False: some of those objects lack their earlier values.
pub const REASON_UNDOING_TAKEOVER: &str = "UndoingTakeover";
