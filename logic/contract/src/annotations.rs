//! Annotations by which commands and the hub tell an agent about hooks, Secrets and health.

/// On a work whose spec `muster rollout undo` has brought back: when that was first rolled out. On a
/// set: which revision that is.
pub const UNDO_ANNOTATION: &str = "muster.dev/undo";
/// On a work, `"true"`: its deletion runs no hooks. A set that is being deleted passes it on.
pub const NO_HOOKS_ANNOTATION: &str = "muster.dev/no-hooks";
/// On the manifest of a Secret, `"true"`: a key that the cluster has keeps its value.
pub const KEEP_VALUES_ANNOTATION: &str = "muster.dev/keep-values";
/// On the manifest of a hook: the manifests of the same object for other events, as a JSON list.
pub const HOOK_VARIANTS_ANNOTATION: &str = "muster.dev/hook-variants";
/// On a Job or Pod: the events of a hook that is [deferred](crate::hook_events::defer).
pub const DEFERRED_HOOK_ANNOTATION: &str = "muster.dev/deferred-hook";
/// On a work with a health check: the identifier of its template, under which the agent keeps the log
/// of a container that fails.
pub const TEMPLATE_ANNOTATION: &str = "muster.dev/template";
/// On a work with a health check: for how many seconds the agent looks for restarts of new pods.
pub const MIN_SUCCESS_ANNOTATION: &str = "muster.dev/min-success-seconds";
/// On a work: when the hub last wrote it only because a health rule or its safeguard had changed.
/// That restarts the rollout's deadline, and is no release.
pub const RULES_CHANGED_ANNOTATION: &str = "muster.dev/health-rules-changed";

/// The group and the resource of the entry in a work after which the stand-ins for OCM's agent follow.
pub const STAND_INS_MARKER: (&str, &str) = ("muster.dev", "standins");
