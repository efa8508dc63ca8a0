//! Aggregates manifest conditions into work conditions.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::conditions::{self as read, FALSE, TRUE, UNKNOWN};
use muster_api::constants::{
    APPLIED_MANIFEST_WORK_COMPLETE, APPLIED_MANIFEST_WORK_FAILED, CONDITION_RULES_AGGREGATED,
    MANIFEST_APPLIED, RESOURCES_AVAILABLE, RESOURCES_NOT_AVAILABLE, RESOURCES_STATUS_UNKNOWN,
    WORK_APPLIED, WORK_AVAILABLE, WORK_DELETING, WORK_DELETING_REASON, WORK_PROGRESSING,
};
use muster_api::work::{ManifestCondition, ManifestResourceMeta};
use muster_contract::reasons::{HEALTH_EVALUATED, MANIFEST_DRIFTED};

use super::describe;
use super::manifest::{APPLY_FAILED, is_wait};
use super::{Status, new};

/// Reason prefix of all conditions produced by condition rules.
const RULE_REASON_PREFIX: &str = "ConditionRule";

/// Returns the work's `Applied` condition, or `None` if no manifest has been tried yet.
///
/// Differs from upstream: on failure, upstream's message is followed by the number of failed
/// manifests, the first of them and its error.
pub fn work_applied(
    manifests: &[ManifestCondition],
    generation: i64,
    now: Timestamp,
) -> Option<Condition> {
    let applied = |manifest: &'_ ManifestCondition| {
        read::find(&manifest.conditions, MANIFEST_APPLIED).cloned()
    };
    let mut tried = manifests
        .iter()
        .filter_map(|manifest| Some((manifest, applied(manifest)?)));
    let tried: Vec<_> = tried.by_ref().collect();
    let failed: Vec<_> = tried
        .iter()
        .filter(|(_, applied)| applied.status == FALSE)
        .collect();
    let waiting = tried.iter().find(|(_, it)| is_wait(it));
    let (status, reason, message) = match failed.first() {
        _ if tried.is_empty() => return None,
        None if waiting.is_some() => {
            let (_, applied) = waiting?;
            (Status::Unknown, &*applied.reason, applied.message.clone())
        }
        None => {
            let message = "Apply manifest work complete".to_owned();
            (Status::True, APPLIED_MANIFEST_WORK_COMPLETE, message)
        }
        Some((manifest, applied)) => {
            let error = applied
                .message
                .strip_prefix(APPLY_FAILED)
                .unwrap_or(&applied.message);
            let message = format!(
                "Failed to apply manifest work: {} of {} failed, first: {}: {error}",
                failed.len(),
                manifests.len(),
                describe(&manifest.resource_meta),
            );
            (Status::False, APPLIED_MANIFEST_WORK_FAILED, message)
        }
    };
    Some(new(
        WORK_APPLIED,
        status,
        reason,
        message,
        Some(generation),
        now,
    ))
}

/// Returns the work's `Deleting` condition.
pub fn work_deleting(generation: i64, now: Timestamp) -> Condition {
    let message = "ManifestWork is being deleted";
    new(
        WORK_DELETING,
        Status::True,
        WORK_DELETING_REASON,
        message,
        Some(generation),
        now,
    )
}

/// Returns the work's `Available` condition and its aggregated rule conditions, sorted by type
/// (`ocm`: `pkg/work/spoke/controllers/statuscontroller`).
///
/// Differs from upstream: if objects are unavailable or unknown, upstream's message is followed by
/// the first such object and its condition's message.
pub fn aggregate(
    manifests: &[ManifestCondition],
    generation: i64,
    now: Timestamp,
) -> Vec<Condition> {
    let mut tallies = BTreeMap::from([(WORK_AVAILABLE, Tally::default())]);
    for manifest in manifests {
        for condition in &manifest.conditions {
            if condition.type_ == WORK_AVAILABLE || is_from_rule(condition) {
                tallies
                    .entry(&condition.type_)
                    .or_default()
                    .count(&manifest.resource_meta, condition);
            }
        }
    }
    tallies
        .into_iter()
        .map(|(type_, tally)| {
            let (status, reason, message) = if type_ == WORK_AVAILABLE {
                tally.available(manifests.len())
            } else if tally.has_health {
                (tally.status(true), HEALTH_EVALUATED, tally.health_message())
            } else {
                let status = tally.status([WORK_PROGRESSING, MANIFEST_DRIFTED].contains(&type_));
                (status, CONDITION_RULES_AGGREGATED, tally.message())
            };
            new(type_, status, reason, message, Some(generation), now)
        })
        .collect()
}

/// Removes rule conditions left over from other generations of the work.
pub fn prune_rule_conditions(conditions: &mut Vec<Condition>, generation: i64) {
    conditions.retain(|condition| {
        !is_from_rule(condition) || condition.observed_generation == Some(generation)
    });
}

/// Returns whether a condition comes from condition rules.
pub(crate) fn is_from_rule(condition: &Condition) -> bool {
    condition.reason.starts_with(RULE_REASON_PREFIX) || condition.reason == HEALTH_EVALUATED
}

/// Counts of conditions by status. Invalid statuses are ignored.
#[derive(Default)]
struct Tally<'a> {
    true_count: usize,
    false_count: usize,
    unknown_count: usize,
    /// Message of the condition that was counted last.
    message: &'a str,
    /// Whether the health rules have a part in it. One unhealthy object then decides.
    has_health: bool,
    /// The first object whose condition is True, with the message.
    first_true: Option<(&'a ManifestResourceMeta, &'a str)>,
    /// The first object whose condition is False, with the message.
    first_failed: Option<(&'a ManifestResourceMeta, &'a str)>,
    /// The first object whose condition is Unknown, with the message.
    first_unknown: Option<(&'a ManifestResourceMeta, &'a str)>,
}

impl<'a> Tally<'a> {
    fn count(&mut self, object: &'a ManifestResourceMeta, condition: &'a Condition) {
        let (counter, first) = match condition.status.as_str() {
            TRUE => (&mut self.true_count, &mut self.first_true),
            FALSE => (&mut self.false_count, &mut self.first_failed),
            UNKNOWN => (&mut self.unknown_count, &mut self.first_unknown),
            _ => return,
        };
        *counter += 1;
        first.get_or_insert((object, &condition.message));
        self.has_health |= condition.reason == HEALTH_EVALUATED;
        self.message = &condition.message;
    }

    /// Returns the aggregate status. The precedence is False, Unknown, True, or the reverse if
    /// `one_is_enough`.
    fn status(&self, one_is_enough: bool) -> Status {
        match self {
            Self {
                true_count: 1.., ..
            } if one_is_enough => Status::True,
            Self {
                false_count: 1.., ..
            } if !one_is_enough => Status::False,
            Self {
                unknown_count: 1.., ..
            } => Status::Unknown,
            _ if one_is_enough => Status::False,
            Self {
                true_count: 1.., ..
            } => Status::True,
            _ => Status::Unknown,
        }
    }

    fn message(&self) -> String {
        match self.true_count + self.false_count + self.unknown_count {
            1 if !self.message.is_empty() => self.message.into(),
            count => format!("Aggregated from {count} manifest conditions"),
        }
    }

    fn health_message(&self) -> String {
        let first = self.first_true.or(self.first_unknown);
        first.map_or_else(String::new, |(object, text)| {
            format!("{}: {text}", describe(object))
        })
    }

    fn available(&self, total: usize) -> (Status, &'static str, String) {
        let status = self.status(false);
        let (reason, message) = match status {
            Status::True => (RESOURCES_AVAILABLE, "All resources are available".into()),
            Status::False => (
                RESOURCES_NOT_AVAILABLE,
                format!(
                    "{} of {total} resources are not available{}",
                    self.false_count,
                    describe_first(self.first_failed)
                ),
            ),
            Status::Unknown if self.unknown_count > 0 => (
                RESOURCES_STATUS_UNKNOWN,
                format!(
                    "{} of {total} resources have unknown status{}",
                    self.unknown_count,
                    describe_first(self.first_unknown)
                ),
            ),
            // The trailing space matches upstream.
            Status::Unknown => (
                RESOURCES_STATUS_UNKNOWN,
                "cannot get any available resource ".into(),
            ),
        };
        (status, reason, message)
    }
}

/// Formats the suffix `, first: ConfigMap ns/name: MESSAGE`.
fn describe_first(object: Option<(&ManifestResourceMeta, &str)>) -> String {
    object.map_or_else(String::new, |(meta, message)| {
        format!(", first: {}: {message}", describe(meta))
    })
}

#[cfg(test)]
mod tests {
    use super::super::{ApplyFailure, manifest_applied};
    use super::*;

    fn manifest(kind: &str, namespace: &str, outcome: Result<(), &str>) -> ManifestCondition {
        let outcome = outcome.map_err(|error| (ApplyFailure::Apply, error));
        ManifestCondition {
            resource_meta: ManifestResourceMeta {
                ordinal: 4,
                kind: kind.into(),
                namespace: namespace.into(),
                name: "a".into(),
                ..Default::default()
            },
            conditions: vec![manifest_applied(outcome, 3, Timestamp::UNIX_EPOCH)],
            ..Default::default()
        }
    }

    fn message(manifests: &[ManifestCondition]) -> String {
        let applied = work_applied(manifests, 3, Timestamp::UNIX_EPOCH).unwrap();
        assert_eq!(applied.observed_generation, Some(3));
        format!("{} {}: {}", applied.status, applied.reason, applied.message)
    }

    #[test]
    fn a_failed_work_names_the_first_object_that_failed() {
        let good = manifest("ConfigMap", "ns", Ok(()));
        let bad = manifest("Widget", "ns", Err("no such kind"));
        assert_eq!(
            message(std::slice::from_ref(&good)),
            "True AppliedManifestWorkComplete: Apply manifest work complete"
        );
        assert_eq!(
            message(&[good, bad, manifest("Namespace", "", Err("forbidden"))]),
            "False AppliedManifestWorkFailed: Failed to apply manifest work: 2 of 3 failed, \
             first: Widget ns/a: no such kind"
        );
        assert_eq!(
            message(&[manifest("Namespace", "", Err("forbidden"))]),
            "False AppliedManifestWorkFailed: Failed to apply manifest work: 1 of 1 failed, \
             first: Namespace a: forbidden"
        );
        assert_eq!(
            message(&[manifest("", "", Err("bad"))]),
            "False AppliedManifestWorkFailed: Failed to apply manifest work: 1 of 1 failed, \
             first: manifest 4: bad"
        );
    }

    #[test]
    fn an_unavailable_work_names_the_first_unavailable_object() {
        let observed = |ordinal: usize, status: Status, text: &str| {
            let mut manifest = manifest("Deployment", "ns", Ok(()));
            manifest.resource_meta.name = format!("d{ordinal}");
            let now = Timestamp::UNIX_EPOCH;
            let available = new(WORK_AVAILABLE, status, "R", text, None, now);
            manifest.conditions.push(available);
            manifest
        };
        let available = |manifests: &[ManifestCondition]| {
            let all = aggregate(manifests, 3, Timestamp::UNIX_EPOCH);
            let [available] = all.as_slice() else {
                panic!("{all:?}")
            };
            let Condition {
                status,
                reason,
                message,
                ..
            } = available;
            format!("{status} {reason}: {message}")
        };
        let missing = "Resource is not available";
        let mut ten: Vec<_> = (0..10).map(|n| observed(n, Status::True, "")).collect();
        assert_eq!(
            available(&ten),
            "True ResourcesAvailable: All resources are available"
        );
        ten[7] = observed(7, Status::False, missing);
        ten[4] = observed(4, Status::False, missing);
        ten[2] = observed(2, Status::Unknown, "Failed to fetch resource: no");
        assert_eq!(
            available(&ten),
            "False ResourcesNotAvailable: 2 of 10 resources are not available, first: Deployment \
             ns/d4: Resource is not available"
        );
        assert_eq!(
            available(&ten[..4]),
            "Unknown ResourcesStatusUnknown: 1 of 4 resources have unknown status, first: \
             Deployment ns/d2: Failed to fetch resource: no"
        );
    }

    #[test]
    fn deletion_sets_the_deleting_condition() {
        let deleting = work_deleting(2, Timestamp::UNIX_EPOCH);
        let text = (
            &*deleting.type_,
            &*deleting.status,
            &*deleting.reason,
            &*deleting.message,
        );
        let expected = (
            "Deleting",
            "True",
            "WorkDeleting",
            "ManifestWork is being deleted",
        );
        assert_eq!((text, deleting.observed_generation), (expected, Some(2)));
    }
}
