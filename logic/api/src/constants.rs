//! Condition types, reasons, labels, annotations and finalizers.
//!
//! Each constant is named after the Go constant it equals, in Rust's spelling; where the Go code
//! has a bare string or the name is muster's own, the doc says so. Sources are the packages
//! `work/v1`, `work/v1alpha1`, `cluster/v1` and `cluster/v1beta1` of `open-cluster-management.io/api`
//! and `pkg/work` of `open-cluster-management.io/ocm`.

// --- API groups -------------------------------------------------------------------------------

/// API group of works and replica sets. Go: `work/v1.GroupName`.
pub const WORK_GROUP_NAME: &str = "work.open-cluster-management.io";
/// API group of watch rules. Not in upstream.
pub const RULES_GROUP_NAME: &str = "rules.muster.dev";

// --- Condition types of works and manifests ---------------------------------------------------

/// Work condition: changes are under way. Go: `WorkProgressing`.
pub const WORK_PROGRESSING: &str = "Progressing";
/// Work condition: every manifest is applied. Go: `WorkApplied`.
pub const WORK_APPLIED: &str = "Applied";
/// Work condition: every object exists. Go: `WorkAvailable`.
pub const WORK_AVAILABLE: &str = "Available";
/// Work condition: objects are not in the desired state. Go: `WorkDegraded`.
pub const WORK_DEGRADED: &str = "Degraded";
/// Work condition: the work has finished. Go: `WorkComplete`.
pub const WORK_COMPLETE: &str = "Complete";
/// Work condition: deletion is under way. Go: `WorkDeleting`.
pub const WORK_DELETING: &str = "Deleting";

/// Manifest condition: changes are under way. Go: `ManifestProgressing`.
pub const MANIFEST_PROGRESSING: &str = "Progressing";
/// Manifest condition: applied. Go: `ManifestApplied`.
pub const MANIFEST_APPLIED: &str = "Applied";
/// Manifest condition: the object exists. Go: `ManifestAvailable`.
pub const MANIFEST_AVAILABLE: &str = "Available";
/// Manifest condition: the object is not in the desired state. Go: `ManifestDegraded`.
pub const MANIFEST_DEGRADED: &str = "Degraded";
/// Manifest condition: the object has finished. Go: `ManifestComplete`.
pub const MANIFEST_COMPLETE: &str = "Complete";
/// Manifest condition: feedback values are up to date. A bare string in Go
/// (`pkg/work/spoke/controllers/statuscontroller`).
pub const STATUS_FEEDBACK_SYNCED: &str = "StatusFeedbackSynced";
/// Condition an agent sends over events once the work is gone. Go: `ManifestsDeleted` of
/// `sdk-go/pkg/cloudevents/clients/common`.
pub const MANIFESTS_DELETED: &str = "Deleted";

// --- Reasons of work conditions ---------------------------------------------------------------

/// Applied is True. A bare string in Go.
pub const APPLIED_MANIFEST_WORK_COMPLETE: &str = "AppliedManifestWorkComplete";
/// Applied is False. A bare string in Go.
pub const APPLIED_MANIFEST_WORK_FAILED: &str = "AppliedManifestWorkFailed";
/// Available is True. A bare string in Go.
pub const RESOURCES_AVAILABLE: &str = "ResourcesAvailable";
/// Available is False. A bare string in Go.
pub const RESOURCES_NOT_AVAILABLE: &str = "ResourcesNotAvailable";
/// Available is Unknown. A bare string in Go.
pub const RESOURCES_STATUS_UNKNOWN: &str = "ResourcesStatusUnknown";
/// The condition aggregates the rule conditions of manifests. A bare string in Go.
pub const CONDITION_RULES_AGGREGATED: &str = "ConditionRulesAggregated";
/// Deleting is True. A bare string in Go.
pub const WORK_DELETING_REASON: &str = "WorkDeleting";

// --- Reasons of manifest conditions -----------------------------------------------------------

/// Applied is True. Go: `AppliedManifestComplete`.
pub const APPLIED_MANIFEST_COMPLETE: &str = "AppliedManifestComplete";
/// Applied is False. Go: `AppliedManifestFailed`.
pub const APPLIED_MANIFEST_FAILED: &str = "AppliedManifestFailed";
/// Applied is False: ignored fields could not be removed. Go: `AppliedManifestSSAIgnoreFieldError`.
pub const APPLIED_MANIFEST_SSA_IGNORE_FIELD_ERROR: &str = "AppliedManifestSSAIgnoreFieldError";
/// Available is True. A bare string in Go.
pub const RESOURCE_AVAILABLE: &str = "ResourceAvailable";
/// Available is False. A bare string in Go.
pub const RESOURCE_NOT_AVAILABLE: &str = "ResourceNotAvailable";
/// Available is Unknown: reading failed. A bare string in Go.
pub const FETCHING_RESOURCE_FAILED: &str = "FetchingResourceFailed";
/// Available is Unknown: the object is not identified yet. A bare string in Go.
pub const INCOMPLETE_RESOURCE_META: &str = "IncompleteResourceMeta";
/// StatusFeedbackSynced is True and no values were asked for. A bare string in Go.
pub const NO_STATUS_FEEDBACK_SYNCED: &str = "NoStatusFeedbackSynced";
/// StatusFeedbackSynced is True. A bare string in Go.
pub const STATUS_FEEDBACK_SYNCED_REASON: &str = "StatusFeedbackSynced";
/// StatusFeedbackSynced is False. A bare string in Go.
pub const STATUS_FEEDBACK_SYNC_FAILED: &str = "StatusFeedbackSyncFailed";
/// The rule was evaluated. Go: `ConditionRuleEvaluated`.
pub const CONDITION_RULE_EVALUATED: &str = "ConditionRuleEvaluated";
/// The rule is of an unknown type. Go: `ConditionRuleInvalid`.
pub const CONDITION_RULE_INVALID: &str = "ConditionRuleInvalid";
/// An expression of the rule failed. Go: `ConditionRuleExpressionError`.
pub const CONDITION_RULE_EXPRESSION_ERROR: &str = "ConditionRuleExpressionError";
/// The rule could not be evaluated. Go: `ConditionRuleInternalError`.
pub const CONDITION_RULE_INTERNAL_ERROR: &str = "ConditionRuleInternalError";

// --- ManifestWorkReplicaSet -------------------------------------------------------------------

/// Condition: clusters were found. Go: `ManifestWorkReplicaSetConditionPlacementVerified`.
pub const MANIFEST_WORK_REPLICA_SET_CONDITION_PLACEMENT_VERIFIED: &str = "PlacementVerified";
/// Condition: every cluster has the current template. Go:
/// `ManifestWorkReplicaSetConditionPlacementRolledOut`.
pub const MANIFEST_WORK_REPLICA_SET_CONDITION_PLACEMENT_ROLLED_OUT: &str = "PlacementRolledOut";
/// Condition: every work is applied and available. Note the lowercase `w`. Go:
/// `ManifestWorkReplicaSetConditionManifestworkApplied`.
pub const MANIFEST_WORK_REPLICA_SET_CONDITION_MANIFESTWORK_APPLIED: &str = "ManifestworkApplied";

/// Condition: the rollout is in progress. Not in upstream.
pub const MANIFEST_WORK_REPLICA_SET_CONDITION_PROGRESSING: &str = "Progressing";
/// Condition: every cluster has the template and is available. Not in upstream.
pub const MANIFEST_WORK_REPLICA_SET_CONDITION_READY: &str = "Ready";
/// Annotation on a replica set or ManagedCluster: `true` stops all writes to its works. Not in
/// upstream.
pub const PAUSED_ANNOTATION: &str = "muster.dev/paused";
/// Annotation on a replica set: a comma-separated list of paused clusters. Not in upstream.
pub const PAUSED_CLUSTERS_ANNOTATION: &str = "muster.dev/paused-clusters";
/// Label on a ControllerRevision: its replica set, in the format of the owner label of works. Not
/// in upstream.
pub const REPLICA_SET_REVISION_LABEL: &str = "muster.dev/replicaset";
/// Annotation on a replica set: the number of old revisions to keep, like a Deployment's
/// `spec.revisionHistoryLimit`. Not in upstream.
pub const REVISION_HISTORY_LIMIT_ANNOTATION: &str = "muster.dev/revision-history-limit";
/// Annotation on a replica set, copied onto its revisions: why the template was changed.
/// Kubernetes: `ChangeCauseAnnotation` of `k8s.io/kubectl`.
pub const CHANGE_CAUSE_ANNOTATION: &str = "kubernetes.io/change-cause";
/// Annotation on a ManagedCluster, or label on a ManifestWork: the cluster is permanently gone, so
/// deletions do not wait for its agent. Not in upstream.
pub const ABANDONED: &str = "muster.dev/abandoned";
/// Value of the label [`ABANDONED`] that the hub sets on a work whose ManagedCluster was deleted, so
/// that the next hub process knows. Users set `true`.
pub const ABANDONED_CLUSTER_DELETED: &str = "cluster-deleted";
/// Annotation on a work that was rendered for its cluster: hashes of its template, of the values and
/// of the result. Not in upstream.
pub const RENDERED_ANNOTATION: &str = "muster.dev/rendered";
/// Annotation on a replica set: the template that has failed, and why, as JSON. Not in upstream.
pub const FAILED_ANNOTATION: &str = "muster.dev/failed";
/// Annotation on a replica set: failures up to this time do not stop it again. Not in upstream.
pub const RETRIED_ANNOTATION: &str = "muster.dev/retried";
/// Followed by a group, the annotation of a replica set that opens a manual gate. Not in upstream.
pub const APPROVAL_ANNOTATION_PREFIX: &str = "approved.muster.dev/";
/// Annotation on a ControllerRevision: how its last rollout ended. Not in upstream.
pub const OUTCOME_ANNOTATION: &str = "muster.dev/outcome";
/// Annotation on an AppliedManifestWork: the objects that its work may have created, as JSON. Not in
/// upstream.
pub const INVENTORY_ANNOTATION: &str = "muster.dev/inventory";
/// Condition, only present while True: the rollout needs a person. As in kstatus.
pub const MANIFEST_WORK_REPLICA_SET_CONDITION_STALLED: &str = "Stalled";
/// Condition, only present while the phase is Failed: the failure is final, and any rollback is over.
pub const MANIFEST_WORK_REPLICA_SET_CONDITION_SETTLED: &str = "Settled";
/// Reason of `Settled`: the hub expects no further progress.
pub const REASON_FAILURE_IS_FINAL: &str = "FailureIsFinal";
/// Reason of `Settled`: a rollback has ended, but some clusters have not applied its revision.
pub const REASON_ROLLBACK_INCOMPLETE: &str = "RollbackIncomplete";
/// Reason of `Settled`: clusters, deadlines or a rollback are still pending.
pub const REASON_RESULT_PENDING: &str = "ResultPending";
/// The template has failed, and no further cluster gets it. Not in upstream.
pub const REASON_ROLLOUT_FAILED: &str = "RolloutFailed";
/// The template has failed, and clusters are returning to an earlier one. Not in upstream.
pub const REASON_ROLLING_BACK: &str = "RollingBack";
/// The template has failed, and its rollback has ended. Not in upstream.
pub const REASON_ROLLED_BACK: &str = "RolledBack";
/// Progressing is True: works are being rolled out. Not in upstream.
pub const REASON_ROLLING_OUT_TO_CLUSTERS: &str = "RollingOutToClusters";
/// Progressing is True: nothing is in flight, and clusters are waiting. Not in upstream.
pub const REASON_PAUSED: &str = "Paused";
/// Progressing is False: every cluster is done. Not in upstream.
pub const REASON_ALL_CLUSTERS_READY: &str = "AllClustersReady";
/// Every cluster has reported, and some have failed. Not in upstream.
pub const REASON_CLUSTERS_FAILED: &str = "ClustersFailed";
/// The cluster of a terminating work was abandoned. Not in upstream.
pub const REASON_CLUSTER_ABANDONED: &str = "ClusterAbandoned";
/// The agent of a cluster is connected. Not in upstream.
pub const REASON_AGENT_CONNECTED: &str = "AgentConnected";
/// The agent of a cluster is offline. Not in upstream.
pub const REASON_AGENT_AWAY: &str = "AgentAway";
/// The object is being deleted. Not in upstream.
pub const REASON_DELETING: &str = "Deleting";
/// Ready is True. Not in upstream.
pub const REASON_ALL_CLUSTERS_AVAILABLE: &str = "AllClustersAvailable";
/// Ready is False. Not in upstream.
pub const REASON_NOT_ALL_CLUSTERS_AVAILABLE: &str = "NotAllClustersAvailable";
/// A placement does not exist. Go: `ReasonPlacementDecisionNotFound`.
pub const REASON_PLACEMENT_DECISION_NOT_FOUND: &str = "PlacementDecisionNotFound";
/// No cluster is selected. Go: `ReasonPlacementDecisionEmpty`.
pub const REASON_PLACEMENT_DECISION_EMPTY: &str = "PlacementDecisionEmpty";
/// The condition holds. Go: `ReasonAsExpected`.
pub const REASON_AS_EXPECTED: &str = "AsExpected";
/// Works are in progress. Go: `ReasonProcessing`.
pub const REASON_PROCESSING: &str = "Processing";
/// Works are not in the desired state. Go: `ReasonNotAsExpected`.
pub const REASON_NOT_AS_EXPECTED: &str = "NotAsExpected";
/// The rollout is in progress. Go: `ReasonProgressing`.
pub const REASON_PROGRESSING: &str = "Progressing";
/// The rollout has finished. Go: `ReasonComplete`.
pub const REASON_COMPLETE: &str = "Complete";

/// Label on a work: `<namespace>.<name>` of its replica set. Go:
/// `ManifestWorkReplicaSetControllerNameLabelKey`.
pub const MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY: &str =
    "work.open-cluster-management.io/manifestworkreplicaset";
/// Label on a work: name of the placement that selected its cluster. Go:
/// `ManifestWorkReplicaSetPlacementNameLabelKey`.
pub const MANIFEST_WORK_REPLICA_SET_PLACEMENT_NAME_LABEL_KEY: &str =
    "work.open-cluster-management.io/placementname";
/// Finalizer on a replica set. Go: `ManifestWorkReplicaSetFinalizer`.
pub const MANIFEST_WORK_REPLICA_SET_FINALIZER: &str =
    "work.open-cluster-management.io/manifest-work-cleanup";

// --- Works on hub and spoke -------------------------------------------------------------------

/// Finalizer on a work, set by the agent. Go: `ManifestWorkFinalizer`.
pub const MANIFEST_WORK_FINALIZER: &str =
    "cluster.open-cluster-management.io/manifest-work-cleanup";
/// Finalizer on an AppliedManifestWork. Go: `AppliedManifestWorkFinalizer`.
pub const APPLIED_MANIFEST_WORK_FINALIZER: &str =
    "cluster.open-cluster-management.io/applied-manifest-work-cleanup";
/// Annotation on an applied object when fields are ignored. Go:
/// `ManifestConfigSpecHashAnnotationKey`.
pub const MANIFEST_CONFIG_SPEC_HASH_ANNOTATION_KEY: &str =
    "open-cluster-management.io/config-spec-hash";
/// Field manager of the agent. Go: `DefaultFieldManager`.
pub const DEFAULT_FIELD_MANAGER: &str = "work-agent";

// --- Applications (not in upstream) -----------------------------------------------------------

/// Label on a ControllerRevision that holds manifests of a large set: the set, in the format of the
/// owner label of works.
pub const PART_OF_LABEL: &str = "muster.dev/part-of";

// --- Removal of a set's works (not in upstream) -----------------------------------------------

/// Condition, only present while True: a removal from many clusters is announced and waits.
pub const MANIFEST_WORK_REPLICA_SET_CONDITION_REMOVAL_PENDING: &str = "RemovalPending";
/// RemovalPending is True: the removal goes ahead by itself after a delay.
pub const REASON_WAITING_FOR_DELAY: &str = "WaitingForDelay";
/// RemovalPending is True: the removal only goes ahead if it is approved.
pub const REASON_WAITING_FOR_APPROVAL: &str = "WaitingForApproval";
/// A set leaves its only cluster once another one has succeeded.
pub const REASON_WAITING_FOR_NEW_CLUSTER: &str = "WaitingForNewCluster";
/// RemovalPending is True: the change drops most of the workloads or the data, and is not approved.
pub const REASON_OBJECTS_DROPPED: &str = "ObjectsDropped";
/// Annotation on a replica set: mass removals that were announced up to this time go ahead. With
/// `@GENERATION` instead of a time, that generation may drop most objects.
pub const REMOVAL_APPROVAL_ANNOTATION: &str = "approved.muster.dev/mass-removal";
/// A work is deleted because its set was.
pub const REASON_SET_DELETED: &str = "SetDeleted";
/// A work is deleted because the namespace of its set was.
pub const REASON_NAMESPACE_DELETED: &str = "NamespaceDeleted";
/// A work is deleted because its cluster is no longer selected.
pub const REASON_CLUSTER_DESELECTED: &str = "ClusterDeselected";

// --- Offline clusters and maintenance windows (not in upstream) --------------------------------

/// Condition, only present while True: clusters that are offline or outside their maintenance
/// window will get the template later.
pub const MANIFEST_WORK_REPLICA_SET_CONDITION_CLUSTERS_DEFERRED: &str = "ClustersDeferred";
/// ClustersDeferred is True: they follow by themselves.
pub const REASON_CATCH_UP_PENDING: &str = "CatchUpPending";
/// ClustersDeferred is True: one of them has a maintenance window that never opens.
pub const REASON_INVALID_WINDOW: &str = "InvalidMaintenanceWindow";
/// Ready is True, although some clusters are offline or deferred.
pub const REASON_REACHABLE_CLUSTERS_AVAILABLE: &str = "ReachableClustersAvailable";
/// Annotation on a ManagedCluster: when sets may change it, as one
/// [window](crate::set_options::TimeWindow) or a list of them, in YAML or JSON.
pub const MAINTENANCE_WINDOW_ANNOTATION: &str = "muster.dev/maintenance-window";
/// Annotation on a replica set: `TEMPLATE@GENERATION` of the change that waits for no maintenance
/// window.
pub const WINDOWS_APPROVAL_ANNOTATION: &str = "approved.muster.dev/maintenance-windows";
/// Label on a work, from the deferral of its cluster until that has caught up: the template that the
/// cluster had before, or `unknown`.
pub const CATCH_UP_LABEL: &str = "muster.dev/catch-up";

// --- Placements -------------------------------------------------------------------------------

/// Label on a decision: name of its placement. Go: `PlacementLabel`.
pub const PLACEMENT_LABEL: &str = "cluster.open-cluster-management.io/placement";
/// Label on a decision: index of its group. Go: `DecisionGroupIndexLabel`.
pub const DECISION_GROUP_INDEX_LABEL: &str =
    "cluster.open-cluster-management.io/decision-group-index";
/// Label on a decision: name of its group. Go: `DecisionGroupNameLabel`.
pub const DECISION_GROUP_NAME_LABEL: &str =
    "cluster.open-cluster-management.io/decision-group-name";
/// Condition: enough clusters were selected. Go: `PlacementConditionSatisfied`.
pub const PLACEMENT_CONDITION_SATISFIED: &str = "PlacementSatisfied";
/// Condition: the placement is invalid. Go: `PlacementConditionMisconfigured`.
pub const PLACEMENT_CONDITION_MISCONFIGURED: &str = "PlacementMisconfigured";

// --- Clusters ---------------------------------------------------------------------------------

/// Condition: the cluster has joined. Go: `ManagedClusterConditionJoined`.
pub const MANAGED_CLUSTER_CONDITION_JOINED: &str = "ManagedClusterJoined";
/// Condition: the hub accepts the cluster. Go: `ManagedClusterConditionHubAccepted`.
pub const MANAGED_CLUSTER_CONDITION_HUB_ACCEPTED: &str = "HubAcceptedManagedCluster";
/// Condition: the cluster is reachable. Go: `ManagedClusterConditionAvailable`.
pub const MANAGED_CLUSTER_CONDITION_AVAILABLE: &str = "ManagedClusterConditionAvailable";
/// Condition: the clocks of hub and cluster agree. Go: `ManagedClusterConditionClockSynced`.
pub const MANAGED_CLUSTER_CONDITION_CLOCK_SYNCED: &str = "ManagedClusterConditionClockSynced";
/// Taint on a cluster that is not available. Go: `ManagedClusterTaintUnavailable`.
pub const MANAGED_CLUSTER_TAINT_UNAVAILABLE: &str =
    "cluster.open-cluster-management.io/unavailable";
/// Taint on an unreachable cluster. Go: `ManagedClusterTaintUnreachable`.
pub const MANAGED_CLUSTER_TAINT_UNREACHABLE: &str =
    "cluster.open-cluster-management.io/unreachable";
/// Label that names a cluster. Go: `ClusterNameLabelKey`.
pub const CLUSTER_NAME_LABEL_KEY: &str = "open-cluster-management.io/cluster-name";
/// Finalizer on a cluster. Go: `ManagedClusterFinalizer`.
pub const MANAGED_CLUSTER_FINALIZER: &str =
    "cluster.open-cluster-management.io/api-resource-cleanup";

// --- Watch rules ------------------------------------------------------------------------------

/// Condition of a watch rule: everything it selects is watched, and its sink accepts the events.
/// Neither it nor its reasons are in upstream.
pub const WATCH_RULE_READY: &str = "Ready";
/// Ready is True: every watch of the rule has delivered its first list.
pub const REASON_WATCHING: &str = "Watching";
/// Ready is False: watches have been opened and have not all delivered their first list.
pub const REASON_SYNCING: &str = "Syncing";
/// Ready is False: a field of the rule is wrong; the message names it.
pub const REASON_INVALID_RULE: &str = "InvalidRule";
/// Ready is False: the agent's settings have no sink of that name.
pub const REASON_UNKNOWN_DESTINATION: &str = "UnknownDestination";
/// A resource is not served, or not in the groups and versions that the rule names.
pub const REASON_TYPE_UNKNOWN: &str = "TypeUnknown";
/// A resource could be one of several types, and the rule does not say which.
pub const REASON_AMBIGUOUS: &str = "Ambiguous";
/// The agent's settings exclude the type from being watched.
pub const REASON_EXCLUDED: &str = "Excluded";
/// The rule's sink rejects the type.
pub const REASON_REFUSED_BY_SINK: &str = "RefusedBySink";
/// The type does not support both list and watch.
pub const REASON_NOT_WATCHABLE: &str = "NotWatchable";
/// The type is namespaced and the rule is cluster-scoped, or vice versa.
pub const REASON_WRONG_SCOPE: &str = "WrongScope";
/// Ready is False: the cluster does not allow the agent to list or to watch a type.
pub const REASON_FORBIDDEN: &str = "Forbidden";
/// Ready is False: the agent has reached its watch limit.
pub const REASON_WAITING_FOR_WATCH: &str = "WaitingForWatch";
/// Ready is False: a watch has failed and is being opened again.
pub const REASON_WATCH_FAILED: &str = "WatchFailed";
/// Discovery failed, so it is unknown whether the type is served.
pub const REASON_DISCOVERY_FAILED: &str = "DiscoveryFailed";
/// Ready is False: delivery to the sink is failing.
pub const REASON_SINK_FAILING: &str = "SinkFailing";

// --- Restores, teams and Secrets (not in upstream) --------------------------------------------

/// Label on a namespace of the hub: the service account that its sets run as on the clusters, as
/// `NAMESPACE.NAME`, or `NAMESPACE` for the name `muster-executor`.
pub const EXECUTOR_LABEL: &str = "muster.dev/executor";
/// Condition of a Placement, only present while True: it matches clusters that it may not use.
pub const PLACEMENT_CONDITION_CLUSTERS_NOT_BOUND: &str = "ClustersNotBound";
/// Annotation on a Secret in the input of `muster apply`: the Secret on the hub that has its data.
pub const DATA_FROM_ANNOTATION: &str = "muster.dev/data-from";
/// Annotation on a set that is older than the admission policy `muster-sets`: the UID of that policy's
/// binding. Only a user who may read the Secrets of its `secretRefs` can write it.
pub const GUARD_ANNOTATION: &str = "muster.dev/guard";
/// Label on a namespace of the hub: it is a team's, and so may use only the clusters that it has bound.
pub const TEAM_LABEL: &str = "muster.dev/team";
/// Label on a Secret that `muster apply` has written: the set, in the format of the owner label.
pub const SECRET_OF_LABEL: &str = "muster.dev/secret-of";
/// Label on a Secret that the hub keeps for a revision: the set, in the format of the owner label.
pub const SNAPSHOT_OF_LABEL: &str = "muster.dev/snapshot-of";
/// Annotation on a revision: when the hub first stored it, with fractions of a second. A copy of the
/// revision keeps this time.
pub const CREATED_ANNOTATION: &str = "muster.dev/created";
