//! Rules for terminating works whose agent is offline.
//!
//! ```text
//! agent offline ──► reported in Deleting ──► the agent returns and cleans up
//!                             └──► cluster abandoned ──(grace period)──► finalizer removed
//! ```
//!
//! Differs from upstream: there, such a work remains until its finalizer is removed by hand.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use muster_api::conditions as read;
use muster_api::constants as names;
use muster_contract::conditions::{Status, new};

use crate::replicaset::OFFLINE_SINCE;

/// The reason a cluster counts as abandoned.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum AbandonReason {
    /// Its ManagedCluster was deleted.
    Deleted,
    /// Its ManagedCluster has the annotation [`names::ABANDONED`].
    Annotated,
    /// The work has the label [`names::ABANDONED`].
    Labelled,
}

impl AbandonReason {
    /// Reads the label [`names::ABANDONED`] of a work. Ignores unknown values, such as `false`.
    pub fn from_label(metadata: &ObjectMeta) -> Option<Self> {
        let value = metadata.labels.as_ref()?.get(names::ABANDONED)?;
        if value == names::ABANDONED_CLUSTER_DELETED {
            return Some(Self::Deleted);
        }
        value.eq_ignore_ascii_case("true").then_some(Self::Labelled)
    }
}

/// The state of a cluster whose agent may never clean up its works.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// Its agent has been offline since this time.
    Offline(Timestamp),
    /// It is not expected to return.
    Abandoned(AbandonReason),
    /// It has no ManagedCluster and may never have had one. Its agent may be alive, so its works
    /// are reported but not released.
    Unregistered {
        /// How long the agent has to respond to a deletion.
        report_after: Duration,
    },
}

/// The action to take on a work.
#[derive(Debug, Clone, PartialEq)]
pub enum DepartureAction {
    /// Leave the work unchanged.
    Skip,
    /// Report in its status what it is waiting for.
    SetCondition(Box<Condition>),
    /// Remove the agent's finalizer, because the grace period has ended.
    Release,
}

/// Returns whether a work is terminating and still has the agent's finalizer.
fn awaits_cleanup(metadata: &ObjectMeta) -> bool {
    let mut finalizers = metadata.finalizers.iter().flatten();
    metadata.deletion_timestamp.is_some()
        && finalizers.any(|name| name == names::MANIFEST_WORK_FINALIZER)
}

/// Returns whether a deleted work is waiting for an agent that has not reported on the deletion.
pub fn is_unanswered(metadata: &ObjectMeta, conditions: &[Condition]) -> bool {
    let hub_reasons = [names::REASON_AGENT_AWAY, names::REASON_CLUSTER_ABANDONED];
    awaits_cleanup(metadata)
        && read::find(conditions, names::WORK_DELETING)
            .is_none_or(|deleting| hub_reasons.contains(&&*deleting.reason))
}

/// Returns the action for a work of a departed cluster. `grace` is how long the agent of an
/// abandoned cluster has to return and clean up.
pub fn decide(
    metadata: &ObjectMeta,
    conditions: &[Condition],
    departure: Departure,
    grace: Duration,
    now: Timestamp,
) -> DepartureAction {
    if !awaits_cleanup(metadata) {
        return DepartureAction::Skip;
    }
    let current = read::find(conditions, names::WORK_DELETING);
    let cluster = metadata.namespace.as_deref().unwrap_or_default();
    let report = |reason: &str, message: String, since: Timestamp| {
        let generation = metadata.generation;
        let message = format!("ManifestWork is being deleted: {message}");
        if current.is_some_and(|current| current.reason == reason && current.message == message) {
            return DepartureAction::Skip;
        }
        let condition = new(
            names::WORK_DELETING,
            Status::True,
            reason,
            message,
            generation,
            since,
        );
        DepartureAction::SetCondition(Box::new(condition))
    };
    // The label wins, or the two conditions would overwrite each other and restart the grace
    // period.
    let departure = match AbandonReason::from_label(metadata) {
        Some(AbandonReason::Labelled) => Departure::Abandoned(AbandonReason::Labelled),
        _ => departure,
    };
    match departure {
        Departure::Offline(since) => report(
            names::REASON_AGENT_AWAY,
            format!(
                "the agent of cluster {cluster} {OFFLINE_SINCE} {}; if it is permanently gone, \
                 delete ManagedCluster {cluster} or label this work with {}=true",
                format_time(since),
                names::ABANDONED
            ),
            now,
        ),
        Departure::Unregistered { report_after } => {
            let overdue = metadata.deletion_timestamp.as_ref().is_some_and(|deleted| {
                Duration::try_from(now.duration_since(deleted.0))
                    .is_ok_and(|waited| waited >= report_after)
            });
            // The condition of an abandoned work holds the start of its grace period.
            let abandoned = AbandonReason::from_label(metadata).is_some();
            if !overdue || abandoned || !is_unanswered(metadata, conditions) {
                return DepartureAction::Skip;
            }
            let message = format!(
                "no agent has responded and the hub sees no ManagedCluster {cluster}; if the \
                 cluster is permanently gone, label this work with {}=true",
                names::ABANDONED
            );
            report(names::REASON_AGENT_AWAY, message, now)
        }
        Departure::Abandoned(cause) => {
            let abandoned_at = current
                .filter(|current| current.reason == names::REASON_CLUSTER_ABANDONED)
                .map(|current| current.last_transition_time.0);
            let since = abandoned_at.unwrap_or(now);
            let grace = SignedDuration::try_from(grace).unwrap_or(SignedDuration::MAX);
            let until = since.checked_add(grace).unwrap_or(Timestamp::MAX);
            if abandoned_at.is_some() && until <= now {
                return DepartureAction::Release;
            }
            let cause = match cause {
                AbandonReason::Deleted => format!("ManagedCluster {cluster} is deleted"),
                AbandonReason::Annotated => {
                    format!(
                        "ManagedCluster {cluster} has the annotation {}",
                        names::ABANDONED
                    )
                }
                AbandonReason::Labelled => format!("it has the label {}", names::ABANDONED),
            };
            let message = format!(
                "{cause}; unless the agent returns, the work will be removed at {} without cleanup",
                format_time(until)
            );
            report(names::REASON_CLUSTER_ABANDONED, message, since)
        }
    }
}

fn format_time(time: Timestamp) -> impl std::fmt::Display {
    time.strftime("%Y-%m-%dT%H:%M:%SZ")
}

/// Returns the ManagedCluster condition that reflects an agent's presence. Returns `None` if the
/// condition is up to date or another controller manages it.
pub fn availability(
    current: Option<&Condition>,
    connected: bool,
    since: Timestamp,
) -> Option<Condition> {
    let hub_reasons = [names::REASON_AGENT_CONNECTED, names::REASON_AGENT_AWAY];
    let reason = if connected {
        hub_reasons[0]
    } else {
        hub_reasons[1]
    };
    if current.is_some_and(|it| !hub_reasons.contains(&&*it.reason) || it.reason == reason) {
        return None;
    }
    let (status, message) = if connected {
        (Status::True, "connected".to_owned())
    } else {
        let message = format!("not connected since {}", format_time(since));
        (Status::Unknown, message)
    };
    let type_ = names::MANAGED_CLUSTER_CONDITION_AVAILABLE;
    Some(new(type_, status, reason, message, None, since))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const GRACE: Duration = Duration::from_secs(300);

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(1_000_000 + seconds).unwrap()
    }

    fn terminating() -> ObjectMeta {
        serde_json::from_value(json!({"namespace": "edge-1", "name": "w", "generation": 2,
            "deletionTimestamp": "2026-01-01T00:00:00Z",
            "finalizers": ["other", names::MANIFEST_WORK_FINALIZER]}))
        .unwrap()
    }

    fn expect_condition(action: DepartureAction) -> Condition {
        let DepartureAction::SetCondition(condition) = action else {
            panic!("{action:?}")
        };
        *condition
    }

    #[test]
    fn a_work_with_an_offline_agent_reports_the_cluster_and_the_remedy() {
        let offline = Departure::Offline(at(0));
        let action =
            |conditions: &[Condition]| decide(&terminating(), conditions, offline, GRACE, at(9));
        let condition = expect_condition(action(&[]));
        assert_eq!(
            (&*condition.type_, &*condition.status),
            ("Deleting", "True")
        );
        assert_eq!(
            (&*condition.reason, &*condition.message),
            (
                "AgentAway",
                "ManifestWork is being deleted: the agent of cluster edge-1 has been offline since \
                 1970-01-12T13:46:40Z; if it is permanently gone, delete ManagedCluster edge-1 or \
                 label this work with muster.dev/abandoned=true"
            )
        );
        assert_eq!(
            action(&[condition]),
            DepartureAction::Skip,
            "reported only once"
        );
    }

    #[test]
    fn works_of_an_abandoned_cluster_are_released_after_the_grace_period() {
        for (cause, text) in [
            (AbandonReason::Deleted, "ManagedCluster edge-1 is deleted"),
            (
                AbandonReason::Annotated,
                "ManagedCluster edge-1 has the annotation muster.dev/abandoned",
            ),
            (
                AbandonReason::Labelled,
                "it has the label muster.dev/abandoned",
            ),
        ] {
            let departure = Departure::Abandoned(cause);
            let action = |conditions: &[Condition], seconds| {
                decide(&terminating(), conditions, departure, GRACE, at(seconds))
            };
            // An earlier condition with another reason does not start the grace period.
            let earlier = expect_condition(decide(
                &terminating(),
                &[],
                Departure::Offline(at(0)),
                GRACE,
                at(0),
            ));
            let condition = expect_condition(action(&[earlier], 10));
            assert_eq!(
                (&*condition.reason, &*condition.message),
                (
                    "ClusterAbandoned",
                    &*format!(
                        "ManifestWork is being deleted: {text}; unless the agent returns, the \
                         work will be removed at 1970-01-12T13:51:50Z without cleanup"
                    )
                )
            );
            let conditions = [condition];
            assert_eq!(action(&conditions, 309), DepartureAction::Skip);
            assert_eq!(action(&conditions, 310), DepartureAction::Release);
        }
    }

    #[test]
    fn a_work_of_an_unregistered_cluster_is_reported_but_never_released() {
        let departure = Departure::Unregistered {
            report_after: Duration::from_secs(30),
        };
        let deleted = terminating().deletion_timestamp.unwrap().0;
        let action = |metadata: &ObjectMeta, conditions: &[Condition], seconds| {
            let now = deleted + SignedDuration::from_secs(seconds);
            decide(metadata, conditions, departure, GRACE, now)
        };
        let mut work = terminating();
        assert_eq!(action(&work, &[], 29), DepartureAction::Skip);
        let mut conditions = [expect_condition(action(&work, &[], 30))];
        assert_eq!(conditions[0].reason, "AgentAway");
        assert_eq!(action(&work, &conditions, 1_000_000), DepartureAction::Skip);

        // A live agent's report is kept.
        conditions[0].reason = names::WORK_DELETING_REASON.into();
        assert_eq!(action(&work, &conditions, 30), DepartureAction::Skip);

        // So is a running grace period.
        conditions[0].reason = names::REASON_CLUSTER_ABANDONED.into();
        work.labels = Some([(names::ABANDONED.to_owned(), "cluster-deleted".to_owned())].into());
        assert_eq!(action(&work, &conditions, 30), DepartureAction::Skip);
    }

    #[test]
    fn works_that_await_no_cleanup_are_skipped() {
        let departure = Departure::Abandoned(AbandonReason::Deleted);
        let action = |change: fn(&mut ObjectMeta)| {
            let mut metadata = terminating();
            change(&mut metadata);
            decide(&metadata, &[], departure, GRACE, at(0))
        };
        assert_eq!(
            action(|meta| meta.deletion_timestamp = None),
            DepartureAction::Skip
        );
        assert_eq!(
            action(|meta| meta.finalizers = Some(vec!["other".to_owned()])),
            DepartureAction::Skip
        );
        assert_eq!(action(|meta| meta.finalizers = None), DepartureAction::Skip);
    }

    #[test]
    fn availability_follows_presence_unless_managed_externally() {
        let external = |status: &str| -> Condition {
            let condition: Value = json!({"type": "ManagedClusterConditionAvailable",
                "status": status, "reason": "ManagedClusterAvailable", "message": "m",
                "lastTransitionTime": "2026-01-01T00:00:00Z"});
            serde_json::from_value(condition).unwrap()
        };
        assert_eq!(availability(None, true, at(0)).unwrap().status, "True");
        assert_eq!(availability(Some(&external("True")), false, at(0)), None);
        let offline = availability(None, false, at(0)).unwrap();
        assert_eq!(
            (&*offline.status, &*offline.reason, &*offline.message),
            (
                "Unknown",
                "AgentAway",
                "not connected since 1970-01-12T13:46:40Z"
            )
        );
        assert_eq!(availability(Some(&offline), false, at(0)), None);
        let back = availability(Some(&offline), true, at(60)).unwrap();
        assert_eq!((&*back.status, &*back.reason), ("True", "AgentConnected"));
        assert_eq!(back.last_transition_time.0, at(60));
        assert_eq!(availability(Some(&back), true, at(90)), None);
    }

    #[test]
    fn only_known_values_of_the_label_abandon_a_work() {
        for (value, expected) in [
            ("true", Some(AbandonReason::Labelled)),
            ("True", Some(AbandonReason::Labelled)),
            ("cluster-deleted", Some(AbandonReason::Deleted)),
            ("false", None),
            ("", None),
        ] {
            let mut metadata = terminating();
            metadata.labels = Some([(names::ABANDONED.to_owned(), value.to_owned())].into());
            assert_eq!(AbandonReason::from_label(&metadata), expected, "{value}");
        }
    }
}
