//! Feedback values that the hub rejects.
//!
//! The agent and the hub's ManifestWork CRD may disagree on whether raw JSON is allowed, or how
//! long it may be. The API server then rejects the whole status because of one value. Its error
//! names the value, so the agent omits it, reports that, and sends the rest.

use std::cmp::Reverse;

use jiff::Timestamp;
use muster_api::conditions as read;
use muster_api::constants::{STATUS_FEEDBACK_SYNC_FAILED, STATUS_FEEDBACK_SYNCED};
use muster_api::work::{FeedbackValue, ManifestCondition, ManifestResourceMeta};
use muster_apimachinery::go_format::prefix;

use crate::conditions::{self, Status};

/// Maximum length of a rejection message, which may quote the value.
const MAX_QUOTED_BYTES: usize = 200;

/// Maximum total size of values to keep after a status was too large. etcd stores 1.5 MiB by
/// default, and the spec needs its share.
const MAX_KEPT_BYTES: usize = 512 << 10;

/// Leaving out a value smaller than this saves too little to make up for the error that names it.
const MIN_DROPPED_BYTES: usize = 256;

#[derive(Debug, Clone)]
struct RefusedValue {
    resource: ManifestResourceMeta,
    value: FeedbackValue,
    message: String,
}

/// The values of one work that the hub has rejected. A value is sent again once it changes.
#[derive(Debug, Clone, Default)]
pub struct RefusedValues(Vec<RefusedValue>);

impl RefusedValues {
    /// Records the values that caused `sent` to be rejected. `causes` are the fields and messages
    /// from the API server's error. Returns whether any cause refers to a value.
    pub fn record_invalid<'a>(
        &mut self,
        sent: &[ManifestCondition],
        causes: impl Iterator<Item = (&'a str, &'a str)>,
    ) -> bool {
        let mut recorded = false;
        for (field, message) in causes {
            let Some((manifest, position)) = parse_indexes(field) else {
                continue;
            };
            let Some((resource, value)) = sent.get(manifest).and_then(|manifest| {
                let value = manifest.status_feedback.values.get(position)?;
                Some((&manifest.resource_meta, value))
            }) else {
                continue;
            };
            self.refuse(resource, value, message);
            recorded = true;
        }
        recorded
    }

    /// Records that the whole status was too large. Marks its largest values as rejected until at
    /// most half of their bytes remain. Returns whether any value was marked.
    pub fn record_too_large(&mut self, sent: &[ManifestCondition]) -> bool {
        let mut values = Vec::new();
        for manifest in sent {
            for value in &manifest.status_feedback.values {
                let texts = [&value.value.string, &value.value.json_raw];
                let bytes: usize = texts.into_iter().flatten().map(String::len).sum();
                values.push((bytes, &manifest.resource_meta, value));
            }
        }
        values.sort_by_key(|(bytes, ..)| Reverse(*bytes));
        let total: usize = values.iter().map(|(bytes, ..)| bytes).sum();
        let target = MAX_KEPT_BYTES.min(total / 2);
        let mut kept = total;
        for (bytes, resource, value) in values {
            if kept <= target || bytes < MIN_DROPPED_BYTES {
                break;
            }
            self.refuse(resource, value, "the status of the work is too large");
            kept -= bytes;
        }
        kept < total
    }

    fn refuse(&mut self, resource: &ManifestResourceMeta, value: &FeedbackValue, message: &str) {
        // Keep one entry per name, so that the list is bounded by the work's number of values.
        self.0
            .retain(|entry| entry.resource != *resource || entry.value.name != value.name);
        self.0.push(RefusedValue {
            resource: resource.clone(),
            value: value.clone(),
            message: prefix(message, MAX_QUOTED_BYTES).to_owned(),
        });
    }

    /// Removes the rejected values from a status and lists them in their manifest's condition. A
    /// condition that is unchanged from `on_hub` keeps its transition time.
    pub fn remove_from(
        &self,
        manifests: &mut [ManifestCondition],
        on_hub: &[ManifestCondition],
        now: Timestamp,
    ) {
        if self.0.is_empty() {
            return;
        }
        for manifest in manifests {
            let mut errors = Vec::new();
            let resource = &manifest.resource_meta;
            let values = &mut manifest.status_feedback.values;
            for refused in self.0.iter().filter(|entry| entry.resource == *resource) {
                let count = values.len();
                values.retain(|value| *value != refused.value);
                if values.len() < count {
                    let (name, message) = (&refused.value.name, &refused.message);
                    errors.push(format!("the hub rejected the value for {name}: {message}"));
                }
            }
            if errors.is_empty() {
                continue;
            }
            let errors = super::join_errors(&errors);
            let previous = read::find(&manifest.conditions, STATUS_FEEDBACK_SYNCED);
            let message = match previous {
                Some(previous) if previous.status == read::FALSE => {
                    format!("{}; {errors}", previous.message)
                }
                Some(previous) if !previous.message.is_empty() => format!(
                    "Sync status feedback failed with error {errors}; {}",
                    previous.message
                ),
                _ => format!("Sync status feedback failed with error {errors}"),
            };
            let condition = conditions::new(
                STATUS_FEEDBACK_SYNCED,
                Status::False,
                STATUS_FEEDBACK_SYNC_FAILED,
                message,
                None,
                now,
            );
            let existing = on_hub
                .iter()
                .find(|existing| existing.resource_meta == *resource);
            let unchanged =
                existing.filter(|existing| existing.status_feedback == manifest.status_feedback);
            let existing = unchanged.and_then(|existing| {
                let existing = read::find(&existing.conditions, STATUS_FEEDBACK_SYNCED)?;
                (existing.status == condition.status).then_some(existing)
            });
            let time = existing.map(|existing| existing.last_transition_time.clone());
            let condition = k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition {
                last_transition_time: time.unwrap_or(condition.last_transition_time),
                ..condition
            };
            conditions::replace(&mut manifest.conditions, condition);
        }
    }
}

/// Parses the manifest index and the value index from a status field path.
fn parse_indexes(field: &str) -> Option<(usize, usize)> {
    let rest = field.strip_prefix("status.resourceStatus.manifests[")?;
    let (manifest, rest) = rest.split_once(']')?;
    let rest = rest.strip_prefix(".statusFeedback.values[")?;
    let (value, _) = rest.split_once(']')?;
    Some((manifest.parse().ok()?, value.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use muster_api::work::{FieldValue, StatusFeedbackResult};

    use super::*;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn manifest(ordinal: i32, values: &[(&str, &str)], second: i64) -> ManifestCondition {
        let values = values.iter().map(|(name, text)| FeedbackValue {
            name: (*name).to_owned(),
            value: FieldValue::json_raw((*text).to_owned()),
        });
        ManifestCondition {
            resource_meta: ManifestResourceMeta {
                ordinal,
                ..ManifestResourceMeta::default()
            },
            status_feedback: StatusFeedbackResult {
                values: values.collect(),
            },
            conditions: vec![conditions::new(
                STATUS_FEEDBACK_SYNCED,
                Status::True,
                "StatusFeedbackSynced",
                "",
                None,
                at(second),
            )],
        }
    }

    const FIELD: &str =
        "status.resourceStatus.manifests[1].statusFeedback.values[0].fieldValue.jsonRaw";

    #[test]
    fn a_refused_value_is_left_out_and_named_until_it_changes() {
        let sent = [
            manifest(0, &[("x", "1")], 1),
            manifest(1, &[("long", "[1]"), ("ok", "2")], 1),
        ];
        let mut refused = RefusedValues::default();
        assert!(
            !refused.record_invalid(&sent, [("status.conditions[0].reason", "no")].into_iter())
        );
        assert!(!refused.record_invalid(&sent, [(&*FIELD.replace('1', "7"), "no")].into_iter()));
        assert!(refused.record_invalid(&sent, [(FIELD, "Too long")].into_iter()));

        let mut desired = sent.to_vec();
        refused.remove_from(&mut desired, &[], at(5));
        assert_eq!(desired[0], sent[0]);
        assert_eq!(desired[1].status_feedback.values[0].name, "ok");
        let condition = &desired[1].conditions[0];
        assert_eq!(
            (&*condition.status, &*condition.message),
            (
                "False",
                "Sync status feedback failed with error the hub rejected the value for long: \
                 Too long"
            )
        );
        // The next pass produces the same status, so no write is needed.
        let mut again = vec![
            sent[0].clone(),
            manifest(1, &[("long", "[1]"), ("ok", "2")], 9),
        ];
        refused.remove_from(&mut again, &desired, at(9));
        assert_eq!(again, desired);
        // A changed value is sent again.
        let changed = manifest(1, &[("long", "[2]"), ("ok", "2")], 9);
        let mut resent = vec![changed.clone()];
        refused.remove_from(&mut resent, &desired, at(9));
        assert_eq!(resent, [changed]);
    }

    #[test]
    fn the_previous_message_is_preserved() {
        let mut sent = manifest(1, &[("long", "[1]")], 1);
        let mut refused = RefusedValues::default();
        let all = [manifest(0, &[], 1), sent.clone()];
        assert!(refused.record_invalid(&all, [(FIELD, &*"x".repeat(5_000))].into_iter()));
        sent.conditions[0].message = "polled instead of watched".to_owned();
        let mut desired = [sent.clone()];
        refused.remove_from(&mut desired, &[], at(2));
        let message = &desired[0].conditions[0].message;
        assert!(
            message.ends_with("x; polled instead of watched"),
            "{message}"
        );
        assert!(message.len() < 400, "a value may be quoted");
        sent.conditions[0].status = "False".to_owned();
        sent.conditions[0].message = "failed".to_owned();
        let mut desired = [sent];
        refused.remove_from(&mut desired, &[], at(2));
        let message = &desired[0].conditions[0].message;
        assert!(
            message.starts_with("failed; the hub rejected the value for long"),
            "{message}"
        );
    }

    #[test]
    fn an_oversized_status_loses_only_its_largest_values() {
        let large = "1".repeat(900_000);
        let medium = "1".repeat(1_000);
        let mut sent = [
            manifest(0, &[("large", large.as_str()), ("small", "1")], 1),
            manifest(1, &[("large", large.as_str())], 1),
            manifest(2, &[("medium", medium.as_str())], 1),
        ];
        let mut refused = RefusedValues::default();
        assert!(refused.record_too_large(&sent));
        refused.remove_from(&mut sent, &[], at(2));
        let kept = sent.iter().flat_map(|entry| &entry.status_feedback.values);
        let kept: Vec<&str> = kept.map(|value| value.name.as_str()).collect();
        assert_eq!(kept, ["small", "medium"]);
        let message = &sent[1].conditions[0].message;
        assert!(message.ends_with("large: the status of the work is too large"));
        assert!(
            !refused.record_too_large(&sent[..2]),
            "nothing left to drop"
        );
    }
}
