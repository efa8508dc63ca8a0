//! The agent's metrics.

use std::time::Duration;

use metrics::{counter, gauge, histogram};
use muster_metrics::{Label, Metric};
use muster_work::removal::Cause;

const WORKS: Metric = Metric::gauge(
    "muster_agent_works",
    "Works managed by the cluster's agent.",
)
.labels(&[Label::CLUSTER]);
const SPOKE_REACHABLE: Metric = Metric::gauge(
    "muster_agent_spoke_reachable",
    "0 while the cluster's API server is unreachable, otherwise 1.",
)
.labels(&[Label::CLUSTER]);
const EVICTING: Metric = Metric::gauge(
    "muster_agent_evicting_works",
    "AppliedManifestWorks awaiting eviction because their work is not on the hub.",
)
.labels(&[Label::CLUSTER]);
const RECONCILES: Metric = Metric::counter(
    "muster_agent_reconciles_total",
    "Work reconciles, by result.",
)
.labels(&[Label::one_of(
    "result",
    &[
        ("ok", "reconciled"),
        ("failed", "failed, will be retried"),
        ("pending", "waiting for objects to be deleted"),
        ("deleted", "the work's deletion finished"),
        ("panicked", "panicked, will be retried"),
    ],
)]);
const RECONCILE_DURATION: Metric = Metric::durations(
    "muster_agent_reconcile_duration_seconds",
    "Time from the start of a reconcile to its last write, excluding the wait for a worker.",
);
const APPLY_WRITES: Metric = Metric::counter(
    "muster_agent_apply_writes_total",
    "Manifests applied and objects deleted, by the write required.",
)
.labels(&[Label::one_of(
    "write",
    &[
        ("create", "the object did not exist"),
        ("update", "the object differed from its manifest"),
        ("delete", "the object is no longer needed"),
        ("none", "the object was up to date"),
    ],
)]);
const DELETIONS: Metric = Metric::counter(
    "muster_agent_deletions_total",
    "Objects that the agent has deleted, by cause.",
)
.labels(&[Label::one_of(
    "cause",
    &[
        (Cause::WorkDeleted.as_str(), "the work was deleted"),
        (
            Cause::ManifestRemoved.as_str(),
            "the manifest left the work",
        ),
        (
            Cause::RolledBack.as_str(),
            "a rollback removed the manifest",
        ),
        (Cause::Evicted.as_str(), "the work was missing from the hub"),
        (Cause::Recreated.as_str(), "the object is created again"),
        (
            Cause::HookFinished.as_str(),
            "the delete policy of a hook says so",
        ),
        (Cause::KeptDeleted.as_str(), "a user deleted what was kept"),
    ],
)]);
const STATUS_PATCHES: Metric = Metric::counter(
    "muster_agent_status_patches_total",
    "Work status patches sent to the hub. An unchanged status is not patched.",
)
.labels(&[Label::one_of(
    "result",
    &[
        ("written", "accepted by the hub"),
        ("conflict", "the work had changed; retried immediately"),
        ("failed", "rejected or no response; will be retried"),
    ],
)]);
const FEEDBACK: Metric = Metric::counter(
    "muster_agent_feedback_evaluations_total",
    "Evaluations of an object's feedback rules.",
)
.labels(&[Label::one_of(
    "result",
    &[
        ("ok", "all values were read"),
        ("failed", "a value could not be read; see the work's status"),
    ],
)]);
const FEEDBACK_LATENCY: Metric = Metric::durations(
    "muster_agent_feedback_latency_seconds",
    "Time from a watch event to the status patch that reports it.",
);
const WATCH_EVENTS: Metric = Metric::counter(
    "muster_agent_watched_objects_total",
    "Updates of watched objects passed to works.",
)
.labels(&[Label::one_of(
    "result",
    &[
        (
            "changed",
            "the work's status changed, or the object drifted",
        ),
        ("irrelevant", "no change that affects the work"),
    ],
)]);
const WATCH_MISSED: Metric = Metric::counter(
    "muster_watch_missed_total",
    "Changes to watched values that a poll found but the watch missed. Each indicates a muster bug \
     or a network fault.",
);
const REVIEWS: Metric = Metric::counter(
    "muster_agent_access_reviews_total",
    "Executor permission checks sent to the cluster, excluding cache hits.",
)
.labels(&[
    Label::one_of(
        "review",
        &[
            ("access", "whether the executor may perform the action"),
            ("grant", "whether the executor may grant the permissions"),
        ],
    ),
    Label::one_of("answer", &[("allowed", "yes"), ("denied", "no")]),
]);

/// The metrics of this crate.
pub const METRICS: &[Metric] = &[
    WORKS,
    SPOKE_REACHABLE,
    EVICTING,
    RECONCILES,
    RECONCILE_DURATION,
    APPLY_WRITES,
    DELETIONS,
    STATUS_PATCHES,
    FEEDBACK,
    FEEDBACK_LATENCY,
    WATCH_EVENTS,
    WATCH_MISSED,
    REVIEWS,
];

/// How a reconcile ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReconcileResult {
    /// The work is reconciled.
    Ok,
    /// Something failed and is retried.
    Failed,
    /// A deletion waits for objects.
    Pending,
    /// The deletion has finished.
    Deleted,
    /// The reconcile itself panicked.
    Panicked,
}

impl ReconcileResult {
    /// Returns the label value.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Failed => "failed",
            Self::Pending => "pending",
            Self::Deleted => "deleted",
            Self::Panicked => "panicked",
        }
    }
}

pub(crate) fn reconciled(result: ReconcileResult, took: Duration) {
    counter!(RECONCILES.name, "result" => result.as_str()).increment(1);
    histogram!(RECONCILE_DURATION.name).record(took);
}

/// How a status patch ended.
#[derive(Debug, Clone, Copy)]
pub(crate) enum PatchResult {
    Written,
    Conflict,
    Failed,
}

pub(crate) fn status_patched(result: PatchResult) {
    let result = match result {
        PatchResult::Written => "written",
        PatchResult::Conflict => "conflict",
        PatchResult::Failed => "failed",
    };
    counter!(STATUS_PATCHES.name, "result" => result).increment(1);
}

/// The write that an object needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Write {
    Create,
    Update,
    Delete,
    None,
}

pub(crate) fn applied(write: Write) {
    let write = match write {
        Write::Create => "create",
        Write::Update => "update",
        Write::Delete => "delete",
        Write::None => "none",
    };
    counter!(APPLY_WRITES.name, "write" => write).increment(1);
}

pub(crate) fn deleted(cause: Cause) {
    applied(Write::Delete);
    counter!(DELETIONS.name, "cause" => cause.as_str()).increment(1);
}

pub(crate) fn feedback_evaluated(failed: bool) {
    counter!(FEEDBACK.name, "result" => if failed { "failed" } else { "ok" }).increment(1);
}

/// Whether a watch event affects a work.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Event {
    Changed,
    Irrelevant,
}

pub(crate) fn watch_event(event: Event) {
    let event = match event {
        Event::Changed => "changed",
        Event::Irrelevant => "irrelevant",
    };
    counter!(WATCH_EVENTS.name, "result" => event).increment(1);
}

pub(crate) fn watch_missed() {
    counter!(WATCH_MISSED.name).increment(1);
}

pub(crate) fn feedback_latency(took: Duration) {
    histogram!(FEEDBACK_LATENCY.name).record(took);
}

/// The kind of an executor check.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Review {
    /// Whether it may perform an action.
    Access,
    /// Whether it may grant permissions.
    Grant,
}

pub(crate) fn reviewed(review: Review, allowed: bool) {
    let review = match review {
        Review::Access => "access",
        Review::Grant => "grant",
    };
    let answer = if allowed { "allowed" } else { "denied" };
    counter!(REVIEWS.name, "review" => review, "answer" => answer).increment(1);
}

#[allow(clippy::cast_precision_loss, reason = "no agent has 2^52 works")]
pub(crate) fn works(cluster: &str, count: usize) {
    gauge!(WORKS.name, "cluster" => cluster.to_owned()).set(count as f64);
}

pub(crate) fn spoke_reachable(cluster: &str, reachable: bool) {
    gauge!(SPOKE_REACHABLE.name, "cluster" => cluster.to_owned())
        .set(f64::from(u8::from(reachable)));
}

#[allow(clippy::cast_precision_loss, reason = "no agent has 2^52 works")]
pub(crate) fn evicting(cluster: &str, count: usize) {
    gauge!(EVICTING.name, "cluster" => cluster.to_owned()).set(count as f64);
}
