//! The hub's metrics.

use metrics::{counter, gauge};
use muster_api::constants as names;
use muster_contract::reasons::{REASON_PART_REMOVED, REASON_WORK_REPLACED};
use muster_fleet::replicaset::{RemovalCause, SetHealth};
use muster_metrics::{Label, Metric};

const RESULT: Label = Label::one_of(
    "result",
    &[
        ("ok", "accepted by the hub API"),
        ("error", "rejected or no response; will be retried"),
    ],
);

const PHASE: Label = Label::one_of(
    "phase",
    &[
        ("Empty", "no cluster is selected"),
        (
            "Ready",
            "rolled out and available, except in deferred clusters",
        ),
        (
            "Progressing",
            "works are being written or are not yet available",
        ),
        (
            "Paused",
            "incomplete with nothing in progress: paused by a user, or waiting for a soak time \
                 or deadline",
        ),
        (
            "Stalled",
            "progressing, but no status count has changed for 30 minutes; checked every 10 \
                 minutes",
        ),
        (
            "Failed",
            "a work is degraded or missed its progress deadline",
        ),
    ],
);
const SETS: Metric =
    Metric::gauge("muster_mwrs_sets", "ManifestWorkReplicaSets, by phase.").labels(&[PHASE]);
const SET: Label = Label::names("set", "namespace and name of the set, as `namespace/name`");
pub(super) const SET_PHASE: Metric = Metric::gauge(
    "muster_mwrs_phase",
    "Is 1 for the phase of each ManifestWorkReplicaSet. The series of a set end with it.",
)
.labels(&[SET, PHASE]);
pub(super) const SET_CLUSTERS: Metric = Metric::gauge(
    "muster_mwrs_clusters",
    "The clusters of each set, by their state in its current rollout.",
)
.labels(&[
    SET,
    Label::one_of(
        "state",
        &[
            ("succeeded", "it has succeeded with the template"),
            ("progressing", "its turn has begun, and may include a soak"),
            ("waiting", "it waits for its turn, or is paused"),
            (
                "deferred",
                "it is offline or outside its maintenance window, and will follow",
            ),
            (
                "failed",
                "it has failed, missed its deadline, cannot get its work or is stuck in a rollback",
            ),
            (
                "rolled_back",
                "it has failed as it caught up, and has gone back alone",
            ),
        ],
    ),
]);
pub(super) const SET_WAITING: Metric = Metric::gauge(
    "muster_mwrs_waiting",
    "Is 1 for what each set waits for. A set that waits for nothing has no series.",
)
.labels(&[
    SET,
    Label::one_of(
        "reason",
        &[
            ("Approval", "a user has to approve a gate or a removal"),
            ("Pause", "a user has to end a pause"),
            ("Freeze", "a freeze, which ends by itself"),
            ("Soak", "clusters have to stay healthy for a while"),
            (
                "Window",
                "the window of a gate or of the clusters is closed",
            ),
            ("Condition", "the expression of a gate is false"),
            ("Dependency", "another set has yet to succeed"),
            ("Agents", "agents are offline"),
        ],
    ),
]);
pub(super) const SET_HELD: Metric = Metric::gauge(
    "muster_mwrs_held_timestamp_seconds",
    "Since when a pause, a freeze, an approval, a removal or the lack of clusters holds each set up, in seconds since the Unix epoch. Other sets have no series.",
)
.in_seconds()
.labels(&[SET]);
pub(super) const SET_REMOVALS: Metric = Metric::gauge(
    "muster_mwrs_pending_removal_clusters",
    "The clusters from which the removal of each set is announced and waiting.",
)
.labels(&[SET]);
pub(super) const SET_KEPT: Metric = Metric::gauge(
    "muster_mwrs_kept_clusters",
    "The clusters in which the last change of each set has kept objects, such as data, instead of \
     deleting them. `muster kept` also lists those of earlier changes and of deleted sets.",
)
.labels(&[SET]);
pub(super) const CLUSTERS: Metric = Metric::gauge("muster_clusters", "ManagedClusters, by state.")
    .labels(&[Label::one_of(
        "state",
        &[
            ("online", "none of the other states"),
            ("paused", "online, and paused for all sets"),
            ("offline", "accepted, and its agent is offline"),
            ("pending", "not accepted"),
        ],
    )]);
pub(super) const WINDOWS: Metric = Metric::gauge(
    "muster_cluster_maintenance_windows",
    "ManagedClusters that have maintenance windows, by the state of those.",
)
.labels(&[Label::one_of(
    "state",
    &[
        ("open", "the cluster takes changes"),
        ("closed", "changes wait"),
        ("invalid", "changes wait until the annotation is corrected"),
    ],
)]);
const QUERY_ANSWERS: Metric = Metric::counter(
    "muster_query_answers_total",
    "Answers of clusters that the hub has passed on to live queries.",
)
.labels(&[Label::one_of(
    "result",
    &[
        ("complete", "the cluster said all there is"),
        (
            "incomplete",
            "it was offline, silent, refused, cut off or failed",
        ),
    ],
)]);
const WORK_WRITES: Metric = Metric::counter(
    "muster_mwrs_work_writes_total",
    "ManifestWork writes by replica sets.",
)
.labels(&[
    Label::one_of(
        "kind",
        &[
            ("create", "the cluster had no work for the set"),
            ("patch", "the work differed from the template"),
            (
                "delete",
                "the cluster is no longer selected, or the set is being deleted",
            ),
        ],
    ),
    RESULT,
]);
const WORK_DELETIONS: Metric = Metric::counter(
    "muster_mwrs_work_deletions_total",
    "ManifestWorks that replica sets have deleted, by cause.",
)
.labels(&[Label::one_of(
    "cause",
    &[
        (names::REASON_SET_DELETED, "the set was deleted"),
        (
            names::REASON_NAMESPACE_DELETED,
            "the set's namespace was deleted",
        ),
        (
            RemovalCause::DefinitionDeleted.as_str(),
            "the CRD of the sets was deleted",
        ),
        (
            names::REASON_CLUSTER_DESELECTED,
            "no placement selects the cluster anymore",
        ),
        (
            REASON_WORK_REPLACED,
            "another work of the set holds its objects",
        ),
        (REASON_PART_REMOVED, "the template has fewer parts"),
    ],
)]);
const PENDING_REMOVALS: Metric = Metric::gauge(
    "muster_mwrs_pending_removals",
    "Replica sets whose removal from many clusters is announced and waiting.",
);
const STATUS_PATCHES: Metric = Metric::counter(
    "muster_mwrs_status_patches_total",
    "ManifestWorkReplicaSet status patches. An unchanged status is not patched.",
)
.labels(&[RESULT]);
const DRIFT_REPAIRS: Metric = Metric::counter(
    "muster_mwrs_drift_repairs_total",
    "Repairs of drift that agents have reported in the works of sets. Each set's Events name them.",
);
const REVISION_WRITES: Metric = Metric::counter(
    "muster_mwrs_revision_writes_total",
    "Writes to the revision history of replica sets.",
)
.labels(&[
    Label::one_of(
        "kind",
        &[
            ("create", "the set has a new template"),
            (
                "update",
                "an earlier template is back, or the change cause was edited",
            ),
            ("delete", "the history limit was exceeded"),
        ],
    ),
    RESULT,
]);
const RECOUNT_DIFFERENCES: Metric = Metric::counter(
    "muster_mwrs_recount_differences_total",
    "Self-checks in which the running counters differed from a recount. Each indicates a bug.",
);
const SWEEP_DIFFERENCES: Metric = Metric::counter(
    "muster_mwrs_sweep_differences_total",
    "Stale cached works found by the periodic sweep. Each indicates a bug.",
);
const FINISHED_DELETIONS: Metric = Metric::counter(
    "muster_finished_work_deletions_total",
    "Deletions of finished works whose `ttlSecondsAfterFinished` expired.",
)
.labels(&[Label::one_of(
    "result",
    &[
        ("ok", "the deletion was accepted"),
        ("conflict", "the work had changed; will be checked again"),
        ("error", "rejected or no response; will be retried"),
    ],
)]);

const ABANDONED_WORKS: Metric = Metric::counter(
    "muster_abandoned_works_total",
    "Works released without cleanup by their agent because their cluster was abandoned.",
);

/// All metrics that the hub records.
pub const METRICS: &[Metric] = &[
    CLUSTERS,
    WINDOWS,
    SETS,
    SET_PHASE,
    SET_CLUSTERS,
    SET_WAITING,
    SET_HELD,
    SET_REMOVALS,
    SET_KEPT,
    DRIFT_REPAIRS,
    WORK_WRITES,
    WORK_DELETIONS,
    PENDING_REMOVALS,
    STATUS_PATCHES,
    REVISION_WRITES,
    RECOUNT_DIFFERENCES,
    SWEEP_DIFFERENCES,
    FINISHED_DELETIONS,
    ABANDONED_WORKS,
    QUERY_ANSWERS,
];

const fn result(ok: bool) -> &'static str {
    if ok { "ok" } else { "error" }
}

pub(super) fn set_entered_phase(phase: SetHealth) {
    gauge!(SETS.name, "phase" => phase.as_str()).increment(1.0);
}

pub(super) fn set_left_phase(phase: SetHealth) {
    gauge!(SETS.name, "phase" => phase.as_str()).decrement(1.0);
}

pub(super) fn work_written(kind: &'static str, ok: bool) {
    counter!(WORK_WRITES.name, "kind" => kind, "result" => result(ok)).increment(1);
}

pub(super) fn work_deleted(cause: RemovalCause) {
    counter!(WORK_DELETIONS.name, "cause" => cause.as_str()).increment(1);
}

pub(super) fn removal_pending(is_pending: bool) {
    gauge!(PENDING_REMOVALS.name).increment(if is_pending { 1.0 } else { -1.0 });
}

pub(super) fn status_patched(ok: bool) {
    counter!(STATUS_PATCHES.name, "result" => result(ok)).increment(1);
}

pub(super) fn revision_written(kind: &'static str, ok: bool) {
    counter!(REVISION_WRITES.name, "kind" => kind, "result" => result(ok)).increment(1);
}

pub(super) fn drift_repaired() {
    counter!(DRIFT_REPAIRS.name).increment(1);
}

pub(super) fn recount_differed() {
    counter!(RECOUNT_DIFFERENCES.name).increment(1);
}

pub(super) fn work_abandoned() {
    counter!(ABANDONED_WORKS.name).increment(1);
}

pub(super) fn stale_work_found() {
    counter!(SWEEP_DIFFERENCES.name).increment(1);
}

pub(super) fn finished_work_deleted(result: &'static str) {
    counter!(FINISHED_DELETIONS.name, "result" => result).increment(1);
}

pub(super) fn query_answered(state: muster_contract::query::State) {
    let result = if state.is_complete() {
        "complete"
    } else {
        "incomplete"
    };
    counter!(QUERY_ANSWERS.name, "result" => result).increment(1);
}
