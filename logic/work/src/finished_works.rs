//! Expiry of finished works by `deleteOption.ttlSecondsAfterFinished`.
//!
//! | Work | Expires |
//! |---|---|
//! | has no TTL, belongs to a replica set, or is terminating | never |
//! | `Complete` is not True | not until it is |
//! | TTL of 0 or less | immediately |
//! | otherwise | TTL seconds after `Complete` became True |
//!
//! The TTL counts from `lastTransitionTime`, which the agent sets from its own clock in whole
//! seconds. The hub corrects the result if that clock is wrong.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use muster_api::conditions::{self, TRUE};
use muster_api::constants as names;

/// Returns when a work expires, or `None` if it does not in its current state. Saturates at
/// [`Timestamp::MAX`].
///
/// Works of replica sets never expire, because the set would recreate them.
pub fn expires_at(
    metadata: &ObjectMeta,
    ttl_seconds: Option<i64>,
    conditions: &[Condition],
) -> Option<Timestamp> {
    let ttl = ttl_seconds?;
    let label = names::MANIFEST_WORK_REPLICA_SET_CONTROLLER_NAME_LABEL_KEY;
    let labels = metadata.labels.as_ref();
    if metadata.deletion_timestamp.is_some() || labels.is_some_and(|l| l.contains_key(label)) {
        return None;
    }
    let complete = conditions::find(conditions, names::WORK_COMPLETE)?;
    if complete.status != TRUE {
        return None;
    }
    if ttl <= 0 {
        return Some(Timestamp::MIN); // regardless of the agent's clock
    }
    let since = complete.last_transition_time.0;
    let due = since.checked_add(SignedDuration::from_secs(ttl));
    Some(due.unwrap_or(Timestamp::MAX))
}

/// Returns the time from `now` until `due`, or zero if it has passed.
pub fn time_until(due: Timestamp, now: Timestamp) -> Duration {
    Duration::try_from(due.duration_since(now)).unwrap_or_default() // fails if negative
}

#[cfg(test)]
mod tests {
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

    use super::*;

    const DONE: &str = "2026-01-01T10:00:00Z";

    fn at(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    fn condition(kind: &str, status: &str) -> Condition {
        Condition {
            type_: kind.to_owned(),
            status: status.to_owned(),
            observed_generation: None,
            reason: "ConditionRuleEvaluated".to_owned(),
            message: String::new(),
            last_transition_time: Time(at(DONE)),
        }
    }

    fn complete(status: &str) -> Vec<Condition> {
        vec![condition("Applied", "True"), condition("Complete", status)]
    }

    #[test]
    fn a_complete_work_expires_after_its_ttl() {
        let plain = ObjectMeta::default();
        let due = |ttl| expires_at(&plain, ttl, &complete("True"));
        assert_eq!(due(Some(5)), Some(at("2026-01-01T10:00:05Z")));
        assert_eq!(due(Some(86_400)), Some(at("2026-01-02T10:00:00Z")));
        assert_eq!(due(None), None);
    }

    #[test]
    fn a_ttl_of_zero_or_less_expires_regardless_of_the_clock() {
        let plain = ObjectMeta::default();
        for ttl in [0, -1, i64::MIN] {
            let due = expires_at(&plain, Some(ttl), &complete("True")).unwrap();
            assert_eq!(time_until(due, at("1970-01-01T00:00:00Z")), Duration::ZERO);
        }
    }

    #[test]
    fn an_overflowing_expiry_saturates() {
        let plain = ObjectMeta::default();
        let due = expires_at(&plain, Some(i64::MAX), &complete("True"));
        assert_eq!(due, Some(Timestamp::MAX));
    }

    #[test]
    fn a_work_expires_only_if_complete_is_true() {
        let plain = ObjectMeta::default();
        for status in ["False", "Unknown", "true", ""] {
            assert_eq!(
                expires_at(&plain, Some(0), &complete(status)),
                None,
                "{status}"
            );
        }
        let other = [condition("Applied", "True"), condition("Available", "True")];
        assert_eq!(expires_at(&plain, Some(0), &other), None);
        assert_eq!(expires_at(&plain, Some(0), &[]), None);
    }

    #[test]
    fn owned_and_terminating_works_never_expire() {
        let label = "work.open-cluster-management.io/manifestworkreplicaset".to_owned();
        for value in ["default.web", ""] {
            let owned = ObjectMeta {
                labels: Some([(label.clone(), value.to_owned())].into()),
                ..ObjectMeta::default()
            };
            assert_eq!(expires_at(&owned, Some(0), &complete("True")), None);
        }
        let terminating = ObjectMeta {
            deletion_timestamp: Some(Time(at(DONE))),
            ..ObjectMeta::default()
        };
        assert_eq!(expires_at(&terminating, Some(0), &complete("True")), None);
    }

    #[test]
    fn the_remaining_time_stops_at_zero() {
        let due = at("2026-01-01T10:00:05Z");
        assert_eq!(time_until(due, at(DONE)), Duration::from_secs(5));
        assert_eq!(
            time_until(due, at("2026-01-01T10:00:04.5Z")),
            Duration::from_millis(500)
        );
        assert_eq!(time_until(due, due), Duration::ZERO);
        assert_eq!(time_until(due, at("2027-01-01T00:00:00Z")), Duration::ZERO);
    }
}
