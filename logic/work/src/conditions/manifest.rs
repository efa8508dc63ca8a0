//! The conditions of one manifest that the agent itself sets.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::constants::{
    APPLIED_MANIFEST_COMPLETE, APPLIED_MANIFEST_FAILED, APPLIED_MANIFEST_SSA_IGNORE_FIELD_ERROR,
    MANIFEST_APPLIED,
};
use muster_contract::reasons::{
    REASON_HELD_AFTER_RESTORE, REASON_KEY_PROTECTED, REASON_WAITING_FOR_CLUSTER,
    REASON_WAITING_FOR_HOOK,
};

use super::{Status, new};

/// Message prefix for a manifest that failed to apply.
pub(super) const APPLY_FAILED: &str = "Failed to apply manifest: ";

/// Message prefix for a failure to process `ignoreFields`.
const IGNORE_FIELDS_FAILED: &str = "Failed to process ignoreFields: ";

/// The step at which applying a manifest failed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ApplyFailure {
    /// The apply itself.
    #[default]
    Apply,
    /// Processing `ignoreFields` for server-side apply.
    IgnoreFields,
    /// The check that a [key](crate::keys) keeps its values.
    Key,
    /// None yet: a hook has not finished.
    WaitingForHook,
    /// None yet: the cluster is not ready for the manifest.
    WaitingForCluster,
}

impl ApplyFailure {
    /// Returns whether the manifest only waits.
    pub const fn is_wait(self) -> bool {
        matches!(self, Self::WaitingForHook | Self::WaitingForCluster)
    }
}

/// Returns whether an `Applied` condition says that a manifest only waits.
pub fn is_wait(applied: &Condition) -> bool {
    [
        REASON_WAITING_FOR_HOOK,
        REASON_WAITING_FOR_CLUSTER,
        REASON_HELD_AFTER_RESTORE,
    ]
    .contains(&&*applied.reason)
}

/// Returns the manifest's `Applied` condition. A failed `outcome` holds the step and the message.
pub fn manifest_applied(
    outcome: Result<(), (ApplyFailure, &str)>,
    generation: i64,
    now: Timestamp,
) -> Condition {
    let (reason, message) = match outcome {
        Ok(()) => (APPLIED_MANIFEST_COMPLETE, "Apply manifest complete".into()),
        Err((ApplyFailure::Apply, error)) => {
            (APPLIED_MANIFEST_FAILED, format!("{APPLY_FAILED}{error}"))
        }
        Err((ApplyFailure::Key, error)) => (REASON_KEY_PROTECTED, format!("{APPLY_FAILED}{error}")),
        Err((ApplyFailure::IgnoreFields, error)) => (
            APPLIED_MANIFEST_SSA_IGNORE_FIELD_ERROR,
            format!("{IGNORE_FIELDS_FAILED}{error}"),
        ),
        Err((ApplyFailure::WaitingForHook, what)) => (REASON_WAITING_FOR_HOOK, what.into()),
        Err((ApplyFailure::WaitingForCluster, what)) => (REASON_WAITING_FOR_CLUSTER, what.into()),
    };
    let status = match outcome {
        Err((step, _)) if step.is_wait() => Status::Unknown,
        _ => outcome.is_ok().into(),
    };
    new(
        MANIFEST_APPLIED,
        status,
        reason,
        message,
        Some(generation),
        now,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_identifies_the_failed_step() {
        for (failure, reason, message) in [
            (
                ApplyFailure::Apply,
                "AppliedManifestFailed",
                "Failed to apply manifest: e",
            ),
            (
                ApplyFailure::IgnoreFields,
                "AppliedManifestSSAIgnoreFieldError",
                "Failed to process ignoreFields: e",
            ),
        ] {
            let condition = manifest_applied(Err((failure, "e")), 1, Timestamp::UNIX_EPOCH);
            assert_eq!(condition.status, "False");
            assert_eq!((&*condition.reason, &*condition.message), (reason, message));
        }
    }
}
