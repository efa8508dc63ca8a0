//! The labels and annotations by which users, commands and the hub steer an agent.

/// On a work whose spec `muster rollout undo` has brought back: `true`, or `rollback` if a later release
/// has failed. On a set: from which release to which.
pub const UNDO_ANNOTATION: &str = "muster.dev/undo";
/// The value of [`UNDO_ANNOTATION`] in a rollback to the release of an undo.
pub const UNDO_AFTER_FAILURE: &str = "rollback";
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
/// Annotation on a work: when it received its template (RFC 3339). Soak time and deadline never
/// count from earlier.
pub const ROLLOUT_STARTED_ANNOTATION: &str = "muster.dev/rollout-started";
/// Label on a work: whether it takes over objects that exist.
pub const ADOPTION_POLICY_LABEL: &str = "muster.dev/adoption-policy";
/// Label on a work: the value of its set's `hooks`.
pub const HOOKS_LABEL: &str = "muster.dev/hooks";
/// Label on the further works of a large set: the position of the part, from 1.
pub const PART_LABEL: &str = "muster.dev/part";
/// Annotation on a work: `true` while its spec is that of a rollback.
pub const ROLLBACK_ANNOTATION: &str = "muster.dev/rollback";
/// Annotation on a work that goes back to manifests which its cluster has never run: `upgrade` if they
/// are newer than those that it ran, and otherwise `none`. It says which hooks run.
pub const HOOK_EVENT_ANNOTATION: &str = "muster.dev/hook-event";
/// Annotation on a manifest: `true` deletes and creates the object if a change is immutable.
pub const RECREATE_ANNOTATION: &str = "muster.dev/recreate";
/// Annotation on a manifest or object: `ignore` exempts it from the health check.
pub const HEALTH_ANNOTATION: &str = "muster.dev/health";
/// Annotation on a workload that OCM's agent applies: which manifest it has. Feedback with another value is old.
pub const FEEDBACK_ANNOTATION: &str = "muster.dev/feedback-for";
/// Annotation on a manifest or object: `true` releases it where it would be deleted.
pub const KEEP_ANNOTATION: &str = "muster.dev/keep";
/// Label on a work of a large set: it still holds objects that have left its part.
pub const HANDOVER_LABEL: &str = "muster.dev/handover";
/// Annotation on a work: `GENERATION@TIME` of its last restore. Later generations that an agent knew
/// before it saw this value are lost. Without `GENERATION@`, all of them may be.
pub const EPOCH_ANNOTATION: &str = "muster.dev/epoch";
/// Label on a work: the value of its set's `protectData`.
pub const PROTECT_DATA_LABEL: &str = "muster.dev/protect-data";
/// Label on a work: the value of its set's `takeOver`.
pub const TAKE_OVER_LABEL: &str = "muster.dev/take-over";
/// Label on a work: `true` if its set has dropped `takeOver` before any release was complete. The agent
/// takes nothing else over, but still notes the values that it replaces.
pub const TOOK_OVER_LABEL: &str = "muster.dev/took-over";
/// Label on a work: `true` while its takeover has failed, and its set has no release to go back to. The
/// agent applies nothing, and gives back the objects that it has taken over.
pub const UNDO_TAKEOVER_LABEL: &str = "muster.dev/undo-takeover";
/// Annotation on a work that is about to be deleted: why. The objects of a protected set's work
/// stay if it is deleted without this.
pub const REMOVAL_ANNOTATION: &str = "muster.dev/removal";
/// Annotation on a replica set or a work: the data that a user has agreed to delete, as JSON.
pub const CONSENT_ANNOTATION: &str = "muster.dev/consent";
/// Annotation on a work: the objects that stay when they leave it, because a set that has yet to arrive
/// in its cluster wants them, or because a release has marked them.
pub const WANTED_ANNOTATION: &str = "muster.dev/wanted";
/// Label on a work of a set with safe defaults: it replaces no value of another writer in an object
/// that muster did not create.
pub const GUARD_LABEL: &str = "muster.dev/keep-foreign-values";
/// Annotation on the manifest of a Secret that data needs: whether it may replace the values in a
/// cluster. Write `"true"` for a Secret that may always change. `muster apply` writes `"requested"` for
/// `--replace-secret`, and `"false"` for other new values.
pub const REPLACE_ANNOTATION: &str = "muster.dev/replace-values";
/// How the value of [`REPLACE_ANNOTATION`] starts after `--replace-secret`. The rest tells requests apart.
pub const REQUESTED: &str = "requested";
/// Annotation on a work: when the release of its spec has started. In a rollback, that is the earlier release.
pub const RELEASED_ANNOTATION: &str = "muster.dev/released";
/// Annotation on a work: the generation of its set when that has written the spec.
pub const SET_GENERATION_ANNOTATION: &str = "muster.dev/set-generation";
/// Annotation on a work: the generation that its agent may apply although a restore has brought it
/// back. Any text may follow after `@`. Each value counts once.
pub const SEND_BACK_ANNOTATION: &str = "muster.dev/send-back";
