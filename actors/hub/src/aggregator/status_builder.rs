//! Builds a set's status and its merge patch from a draft.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use muster_api::blockers::Blocker;
use muster_api::conditions::{self, FALSE, TRUE};
use muster_api::constants as names;
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_api::replicaset::{
    AggregatedValue, ManifestWorkReplicaSetSummary, PlacementSummary, ReleaseCount,
    ReplicaSetPhase, ResourceFeedback, RolloutStatus, ValueCount, WaitsFor,
};
use muster_contract::conditions::truncate_message;
use muster_fleet::replicaset::{ResourceSum, StatusDraft, SummaryDraft, ValueSum};
use serde::Serialize;

fn value(sum: ValueSum) -> AggregatedValue {
    let counts = sum.counts.into_iter();
    AggregatedValue {
        name: sum.name,
        clusters: sum.clusters.into(),
        sum: sum.integers.map(|(sum, _, _)| sum),
        min: sum.integers.map(|(_, min, _)| min),
        max: sum.integers.map(|(_, _, max)| max),
        counts: counts
            .map(|(value, count)| ValueCount {
                value,
                count: count.into(),
            })
            .collect(),
        others: (sum.others > 0).then(|| sum.others.into()),
    }
}

fn feedback(sum: ResourceSum) -> ResourceFeedback {
    let resource = sum.resource;
    ResourceFeedback {
        group: resource.group,
        version: resource.version,
        resource: resource.resource,
        name: resource.name,
        namespace: resource.namespace,
        values: sum.values.into_iter().map(value).collect(),
    }
}

/// Applies `draft` to the status `before`. Keeps the conditions of other writers, and the
/// transition time of each condition whose status is unchanged.
pub(super) fn build_status(
    draft: StatusDraft,
    before: &ManifestWorkReplicaSetStatus,
    now: Timestamp,
) -> ManifestWorkReplicaSetStatus {
    // Kubernetes stores whole seconds. Truncate so that the stored status compares equal.
    let now = Timestamp::from_second(now.as_second()).unwrap_or(now);
    let mut all = before.conditions.clone();
    for optional in [
        names::MANIFEST_WORK_REPLICA_SET_CONDITION_STALLED,
        names::MANIFEST_WORK_REPLICA_SET_CONDITION_SETTLED,
        names::MANIFEST_WORK_REPLICA_SET_CONDITION_REMOVAL_PENDING,
        names::MANIFEST_WORK_REPLICA_SET_CONDITION_CLUSTERS_DEFERRED,
    ] {
        if draft.conditions.iter().all(|it| it.kind != optional) {
            all.retain(|it| it.type_ != optional);
        }
    }
    for condition in draft.conditions {
        let status = if condition.status { TRUE } else { FALSE };
        let since = conditions::find(&before.conditions, condition.kind)
            .filter(|old| old.status == status)
            .map_or(Time(now), |old| old.last_transition_time.clone());
        let next = Condition {
            type_: condition.kind.to_owned(),
            status: status.to_owned(),
            reason: condition.reason.to_owned(),
            message: truncate_message(condition.message),
            observed_generation: Some(draft.generation),
            last_transition_time: since,
        };
        match all.iter_mut().find(|old| old.type_ == condition.kind) {
            Some(old) => *old = next,
            None => all.push(next),
        }
    }
    let placement = |(name, available_decision_groups, numbers)| PlacementSummary {
        name,
        available_decision_groups,
        summary: SummaryDraft::into(numbers),
    };
    ManifestWorkReplicaSetStatus {
        conditions: all,
        summary: draft.summary.into(),
        placements_summary: draft.placements.into_iter().map(placement).collect(),
        phase: draft.phase,
        message: truncate_message(draft.message),
        feedback: draft.feedback.into_iter().map(feedback).collect(),
        observed_generation: Some(draft.generation),
        rollout: draft.rollout,
        blockers: Some(draft.blockers),
        releases: draft.releases,
        unselected: (draft.unselected > 0).then_some(draft.unselected),
        waits_for: draft.waits_for,
    }
}

/// A merge patch that borrows from the status, which is therefore encoded only once.
#[derive(Debug, Serialize)]
pub(super) struct StatusPatch<'a> {
    metadata: Precondition<'a>,
    status: Fields<'a>,
}

/// Keeps a late write from a new set with the same name.
#[derive(Debug, Serialize)]
struct Precondition<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    uid: Option<&'a str>,
}

/// Absent fields are set to null, because a merge patch keeps the fields it omits.
#[derive(Debug, Serialize)]
struct Fields<'a> {
    #[serde(flatten)]
    rollout: Option<Rollout<'a>>,
    feedback: Option<&'a [ResourceFeedback]>,
}

/// Everything in a status except the feedback, which changes much more often.
#[derive(Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Rollout<'a> {
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    conditions: &'a [Condition],
    summary: &'a ManifestWorkReplicaSetSummary,
    placement_summary: &'a [PlacementSummary],
    phase: Option<&'a ReplicaSetPhase>,
    message: Option<&'a str>,
    observed_generation: Option<i64>,
    #[serde(rename = "rollout")]
    position: Option<&'a RolloutStatus>,
    blockers: Option<&'a [Blocker]>,
    releases: Option<&'a [ReleaseCount]>,
    unselected: Option<u32>,
    waits_for: Option<&'a WaitsFor>,
}

impl<'a> Rollout<'a> {
    pub(super) fn of(status: &'a ManifestWorkReplicaSetStatus) -> Self {
        let ManifestWorkReplicaSetStatus {
            conditions,
            summary,
            placements_summary,
            phase,
            message,
            feedback: _,
            observed_generation,
            rollout,
            blockers,
            releases,
            unselected,
            waits_for,
        } = status;
        Self {
            conditions,
            summary,
            placement_summary: placements_summary,
            phase: phase.as_ref(),
            observed_generation: *observed_generation,
            position: rollout.as_ref(),
            blockers: blockers.as_deref(),
            releases: (!releases.is_empty()).then_some(releases),
            unselected: *unselected,
            waits_for: waits_for.as_ref(),
            message: (!message.is_empty()).then_some(message),
        }
    }
}

impl<'a> StatusPatch<'a> {
    /// Returns the patch that turns any status into `status`, or else only its feedback.
    pub(super) fn new(
        uid: Option<&'a str>,
        status: &'a ManifestWorkReplicaSetStatus,
        only_feedback: bool,
    ) -> Self {
        let status = Fields {
            rollout: (!only_feedback).then(|| Rollout::of(status)),
            feedback: (!status.feedback.is_empty()).then_some(&status.feedback),
        };
        let metadata = Precondition { uid };
        Self { metadata, status }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_fleet::replicaset::ConditionDraft;

    fn draft(status: bool, message: &str) -> StatusDraft {
        StatusDraft {
            unselected: 0,
            generation: 3,
            summary: SummaryDraft::default(),
            placements: Vec::new(),
            conditions: vec![ConditionDraft {
                kind: "Ready",
                status,
                reason: "R",
                message: message.to_owned(),
            }],
            verdict: muster_fleet::replicaset::Verdict::Unplaced,
            phase: None,
            message: message.to_owned(),
            feedback: Vec::new(),
            rollout: None,
            blockers: Vec::new(),
            releases: Vec::new(),
            waits_for: None,
        }
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap() + jiff::SignedDuration::from_millis(700)
    }

    #[test]
    fn transition_times_move_only_with_the_status() {
        let first = build_status(
            draft(false, "0/2"),
            &ManifestWorkReplicaSetStatus::default(),
            at(10),
        );
        assert_eq!(
            first.conditions[0].last_transition_time.0.as_millisecond(),
            10_000
        );
        assert_eq!(first.conditions[0].observed_generation, Some(3));
        let second = build_status(draft(false, "1/2"), &first, at(20));
        assert_eq!(second.conditions[0].message, "1/2");
        assert_eq!(
            second.conditions[0].last_transition_time,
            first.conditions[0].last_transition_time
        );
        let third = build_status(draft(true, "2/2"), &second, at(30));
        assert_eq!(third.conditions[0].last_transition_time.0.as_second(), 30);
    }

    #[test]
    fn foreign_conditions_are_kept_and_rebuilding_changes_nothing() {
        let mut before = build_status(
            draft(true, ""),
            &ManifestWorkReplicaSetStatus::default(),
            at(1),
        );
        before.conditions.insert(
            0,
            Condition {
                type_: "Theirs".into(),
                ..before.conditions[0].clone()
            },
        );
        let rebuilt = build_status(draft(true, ""), &before, at(99));
        assert_eq!(rebuilt, before);
    }

    /// The API server rejects the whole status if one message is too long.
    #[test]
    fn messages_are_truncated_to_the_schema_limit() {
        let long = "x".repeat(40_000);
        let written = build_status(
            draft(false, &long),
            &ManifestWorkReplicaSetStatus::default(),
            at(1),
        );
        for message in [&written.message, &written.conditions[0].message] {
            assert_eq!(message.chars().count(), 32_768);
        }
    }

    #[test]
    fn absent_fields_are_null_in_the_patch() {
        let status = ManifestWorkReplicaSetStatus::default();
        let body = serde_json::json!(StatusPatch::new(Some("u"), &status, true));
        let expected = serde_json::json!({"metadata": {"uid": "u"}, "status": {"feedback": null}});
        assert_eq!(body, expected);
        let body = serde_json::json!(StatusPatch::new(None, &status, false));
        assert!(body["status"].as_object().unwrap().contains_key("phase"));
        assert!(body["status"]["phase"].is_null() && body["status"]["feedback"].is_null());
    }
}
