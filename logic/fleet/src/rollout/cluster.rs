//! Derives a cluster's rollout state from its work's conditions.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use muster_api::{conditions, constants as names};
use muster_contract::conditions::notes::{
    ASSEMBLED, CONTESTED, KEPT, NOT_RESTORED, OBSERVING, PODS_REPLACED,
};
use muster_contract::reasons::{HEALTH_EVALUATED, REASON_HELD_AFTER_RESTORE};

/// Truth value of a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Truth {
    /// Status `True`.
    True,
    /// Status `False`.
    False,
    /// Status `Unknown`, or an unrecognized value.
    Unknown,
}

impl Truth {
    /// Parses a condition's `status`.
    pub fn parse(text: &str) -> Self {
        match text {
            "True" => Self::True,
            "False" => Self::False,
            _ => Self::Unknown,
        }
    }
}

/// The fields of a work condition that rollouts use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConditionFacts {
    /// The condition's status.
    pub status: Truth,
    /// `observedGeneration`, if the agent set it.
    pub observed_generation: Option<i64>,
    /// `lastTransitionTime`.
    pub transition: Timestamp,
}

impl ConditionFacts {
    const fn is_true(self) -> bool {
        matches!(self.status, Truth::True)
    }

    fn observes(self, generation: i64) -> bool {
        self.observed_generation == Some(generation)
    }
}

/// The work conditions that drive a rollout. Absent conditions are `None`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct WorkConditions {
    /// All manifests are applied.
    pub applied: Option<ConditionFacts>,
    /// All objects are available.
    pub available: Option<ConditionFacts>,
    /// Set by a condition rule named `Progressing`.
    pub progressing: Option<ConditionFacts>,
    /// Set by a condition rule named `Degraded`.
    pub degraded: Option<ConditionFacts>,
    /// Whether the last two come from the health rules.
    pub has_health: bool,
    /// The generation at which the agent has said that it applies the parts of a set as one.
    pub assembled: Option<i64>,
    /// Whether the last generation that the agent has seen has replaced pods.
    pub has_replaced_pods: bool,
    /// Whether the agent has yet to see it healthy for `minSuccessTime`.
    pub is_observed: bool,
    /// That time in seconds, as the hub has sent it with the template. It is no condition.
    pub observed_seconds: u32,
    /// Whether the agent holds the work, because a restore has brought its spec back.
    pub is_held: bool,
    /// Whether another writer keeps changing an object.
    pub is_contested: bool,
    /// Whether objects have left the work, and stay on the cluster.
    pub has_kept_objects: bool,
    /// Whether the agent has undone all of a takeover, if it has tried.
    pub is_takeover_undone: Option<bool>,
}

impl WorkConditions {
    /// Extracts the relevant conditions of a work.
    pub fn read(all: &[Condition]) -> Self {
        let find = |type_: &str| {
            conditions::find(all, type_).map(|condition| ConditionFacts {
                status: Truth::parse(&condition.status),
                observed_generation: condition.observed_generation,
                transition: condition.last_transition_time.0,
            })
        };
        // No manifest is left to report the health of such an object.
        let unrestored = NOT_RESTORED.find(all).and_then(|it| find(&it.type_));
        Self {
            applied: find(names::WORK_APPLIED),
            available: find(names::WORK_AVAILABLE),
            progressing: unrestored.or_else(|| find(names::WORK_PROGRESSING)),
            degraded: unrestored.or_else(|| find(names::WORK_DEGRADED)),
            has_health: conditions::find(all, names::WORK_PROGRESSING)
                .is_some_and(|it| it.reason == HEALTH_EVALUATED),
            has_replaced_pods: PODS_REPLACED.find(all).is_some(),
            is_observed: OBSERVING.find(all).is_some(),
            observed_seconds: 0,
            is_held: conditions::find(all, names::WORK_APPLIED)
                .is_some_and(|it| it.reason == REASON_HELD_AFTER_RESTORE),
            is_contested: CONTESTED.find(all).is_some(),
            has_kept_objects: KEPT.find(all).is_some(),
            is_takeover_undone: match conditions::find(all, names::WORK_APPLIED)
                .map(|it| &*it.reason)
            {
                Some(muster_contract::reasons::REASON_TAKEOVER_UNDONE) => Some(true),
                Some(muster_contract::reasons::REASON_UNDOING_TAKEOVER) => Some(false),
                _ => None,
            },
            assembled: ASSEMBLED.find(all).and_then(|it| it.observed_generation),
        }
    }
}

/// State of one cluster in a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterState {
    /// The agent has not yet applied this generation.
    ToApply,
    /// Applied and in progress.
    Progressing,
    /// Finished successfully.
    Succeeded,
    /// In progress and degraded.
    Failed,
}

/// Returns the state of a cluster whose work has this generation and these conditions, and when it
/// entered that state (`None` for [`ClusterState::ToApply`]).
///
/// Follows sdk-go's mapping as used by OCM's replica set controller.
///
/// Differs from upstream: a work without a `Progressing` condition counts as succeeded when
/// `Applied` and `Available` are True, and as progressing while only `Applied` is. Upstream leaves
/// it in `ToApply` forever, so progressive rollouts stall unless the user writes a condition rule
/// named `Progressing`.
pub fn cluster_state(
    generation: i64,
    conditions: &WorkConditions,
) -> (ClusterState, Option<Timestamp>) {
    let applied = conditions
        .applied
        .filter(|applied| applied.observes(generation));
    let Some(applied) = applied.filter(|applied| applied.is_true()) else {
        // The manifests after a failed hook are never applied.
        let degraded = conditions
            .degraded
            .filter(|_| conditions.has_health && applied.is_some());
        return match degraded.filter(|it| it.is_true() && it.observes(generation)) {
            Some(degraded) => (ClusterState::Failed, Some(degraded.transition)),
            None => (ClusterState::ToApply, None),
        };
    };
    if conditions
        .degraded
        .is_some_and(|degraded| !degraded.observes(generation))
    {
        return (ClusterState::ToApply, None);
    }
    let Some(progressing) = conditions.progressing else {
        return match conditions.available {
            Some(available) if available.is_true() && available.observes(generation) => (
                ClusterState::Succeeded,
                Some(available.transition.max(applied.transition)),
            ),
            _ => (ClusterState::Progressing, Some(applied.transition)),
        };
    };
    if !progressing.observes(generation) {
        return (ClusterState::ToApply, None);
    }
    match (progressing.status, conditions.degraded) {
        (Truth::True, Some(degraded)) if degraded.is_true() => {
            (ClusterState::Failed, Some(degraded.transition))
        }
        (Truth::True | Truth::Unknown, _) => {
            (ClusterState::Progressing, Some(progressing.transition))
        }
        (Truth::False, _) => (ClusterState::Succeeded, Some(progressing.transition)),
    }
}

/// Returns whether the agent failed to apply this generation.
pub fn has_apply_failed(generation: i64, conditions: &WorkConditions) -> bool {
    let is_false =
        |applied: ConditionFacts| applied.status == Truth::False && applied.observes(generation);
    conditions.applied.is_some_and(is_false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    #[test]
    fn a_work_fails_while_an_object_is_not_restored() {
        let now = Timestamp::UNIX_EPOCH;
        let condition = |kind: &str| {
            let status = muster_contract::conditions::Status::True;
            muster_contract::conditions::new(kind, status, "Done", "", Some(1), now)
        };
        let mut all = vec![condition("Applied"), condition("Available")];
        for (message, expected) in [("web", ClusterState::Failed), ("", ClusterState::Succeeded)] {
            NOT_RESTORED.set(&mut all, message, 1, now);
            assert_eq!(cluster_state(1, &WorkConditions::read(&all)).0, expected);
        }
    }

    /// Compares with the upstream results in the golden file's `clusterStatus`.
    #[test]
    fn states_match_upstream_when_progressing_is_present() {
        let path = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../tests/golden/rollout.json"
        );
        let golden: Value = serde_json::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
        let now: Timestamp = golden["now"].as_str().unwrap().parse().unwrap();
        let (mut same, mut skipped) = (0, 0);
        for record in golden["clusterStatus"].as_array().unwrap() {
            let generation = record["generation"].as_i64().unwrap();
            let find = |kind: &str| {
                let all = record["conditions"].as_array().unwrap();
                all.iter()
                    .find(|c| c["type"] == kind)
                    .map(|c| ConditionFacts {
                        status: Truth::parse(c["status"].as_str().unwrap()),
                        observed_generation: c["observedGeneration"].as_i64(),
                        transition: now
                            - jiff::SignedDuration::from_secs(c["secondsAgo"].as_i64().unwrap()),
                    })
            };
            let conditions = WorkConditions {
                applied: find("Applied"),
                available: find("Available"),
                progressing: find("Progressing"),
                degraded: find("Degraded"),
                ..WorkConditions::default()
            };
            let (state, since) = cluster_state(generation, &conditions);
            if conditions.progressing.is_none() && state != ClusterState::ToApply {
                skipped += 1; // the documented difference
                continue;
            }
            same += 1;
            assert_eq!(
                format!("{state:?}"),
                record["status"].as_str().unwrap(),
                "{record}"
            );
            let ago = since.map(|since| (now - since).total(jiff::Unit::Second).unwrap());
            assert_eq!(ago, record["secondsAgo"].as_f64(), "{record}");
        }
        assert!(
            same > 100,
            "only {same} records compared, {skipped} skipped"
        );
    }

    #[test]
    fn without_a_progressing_rule_availability_decides() {
        let at = |status| {
            Some(ConditionFacts {
                status,
                observed_generation: Some(3),
                transition: Timestamp::UNIX_EPOCH,
            })
        };
        let mut conditions = WorkConditions {
            applied: at(Truth::True),
            ..Default::default()
        };
        assert_eq!(cluster_state(3, &conditions).0, ClusterState::Progressing);
        conditions.available = at(Truth::False);
        assert_eq!(cluster_state(3, &conditions).0, ClusterState::Progressing);
        conditions.available = at(Truth::True);
        assert_eq!(cluster_state(3, &conditions).0, ClusterState::Succeeded);
        assert_eq!(
            cluster_state(4, &conditions).0,
            ClusterState::ToApply,
            "an older generation"
        );
    }
}
