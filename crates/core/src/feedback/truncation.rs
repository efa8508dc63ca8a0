//! The last resort for a status that is too large for the hub even without its large values.
//!
//! Manifest entries are left out so that the conditions of the work, which still cover every
//! manifest, get through. The work then has the condition `StatusTruncated=True`.

use jiff::Timestamp;
use muster_api::conditions as read;
use muster_api::constants::{
    MANIFEST_COMPLETE, STATUS_FEEDBACK_SYNCED, STATUS_NOT_SENDABLE, STATUS_TRUNCATED,
};
use muster_api::work::{ManifestCondition, ManifestWorkStatus};

use crate::conditions::{self, Status};

const MESSAGE: &str = "The status is too large for the hub, so some manifests are left out of it; \
                       split the work or request fewer values";

/// Whether manifests were left out of a status.
pub fn is_truncated(status: &ManifestWorkStatus) -> bool {
    read::find(&status.conditions, STATUS_TRUNCATED).is_some()
}

/// How many bytes the manifest entries of one status may take. Unlimited at first.
#[derive(Debug, Clone, Default)]
pub struct StatusBudget(Option<usize>);

impl StatusBudget {
    /// Halves the budget because `sent` was too large. Returns whether there was any left.
    pub fn halve(&mut self, sent: &[ManifestCondition]) -> bool {
        let bytes: usize = sent.iter().map(json_len).sum();
        let bytes = bytes.min(self.0.unwrap_or(usize::MAX));
        self.0 = Some(bytes / 2);
        bytes > 0
    }

    /// Leaves out the entries that do not fit, and says so. `present` is the status on the hub.
    pub fn truncate(
        &self,
        status: &mut ManifestWorkStatus,
        present: &ManifestWorkStatus,
        now: Timestamp,
    ) {
        let Some(mut left) = self.0 else { return };
        let mut truncated = false;
        status.resource_status.manifests.retain_mut(|manifest| {
            if let Some(rest) = left.checked_sub(json_len(manifest)) {
                left = rest;
                return true;
            }
            truncated = true;
            // Only its entry keeps a finished Job from running again, so that loses just its values.
            manifest.status_feedback.values.clear();
            manifest
                .conditions
                .retain(|it| it.type_ != STATUS_FEEDBACK_SYNCED);
            read::find(&manifest.conditions, MANIFEST_COMPLETE).is_some()
        });
        if truncated {
            let since = read::find(&present.conditions, STATUS_TRUNCATED)
                .map_or(now, |known| known.last_transition_time.0);
            let condition = conditions::new(
                STATUS_TRUNCATED,
                Status::True,
                STATUS_NOT_SENDABLE,
                MESSAGE,
                None,
                since,
            );
            conditions::set(&mut status.conditions, condition);
        }
    }
}

fn json_len(manifest: &ManifestCondition) -> usize {
    serde_json::to_vec(manifest).map_or(0, |json| json.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_keeps_completion_and_is_stable() {
        let start = Timestamp::UNIX_EPOCH;
        let entry = |type_: &str| ManifestCondition {
            conditions: vec![conditions::new(type_, Status::True, "R", "", None, start)],
            ..ManifestCondition::default()
        };
        let mut full = ManifestWorkStatus::default();
        full.resource_status
            .manifests
            .extend(["Applied", MANIFEST_COMPLETE].map(entry));
        let mut budget = StatusBudget::default();
        assert!((0..20).any(|_| !budget.halve(&full.resource_status.manifests)));

        let mut first = full.clone();
        budget.truncate(&mut first, &full, start);
        assert!(is_truncated(&first));
        let condition = read::find(&first.conditions, "StatusTruncated").unwrap();
        assert_eq!(condition.status, "True");
        assert_eq!(first.resource_status.manifests, [entry(MANIFEST_COMPLETE)]);
        budget.truncate(&mut full, &first, Timestamp::MAX);
        assert_eq!(full, first);
    }
}
