//! Decides which status changes produce Kubernetes Events.
//!
//! Events reuse the status messages and record when each change happened.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use muster_api::blockers::{Blocker, BlockerReason};
use muster_api::conditions;
use muster_api::constants as names;
use muster_api::replicaset::ManifestWorkReplicaSetStatus;
use muster_api::replicaset::ReplicaSetPhase;
use muster_contract::event_draft::EventDraft;
use muster_fleet::replicaset::{ProblemKind, Verdict, is_stopped, pending_removal};

use crate::explain::work_problem;

/// Event reasons. `docs/reasons.md` documents the full list.
pub mod reasons {
    /// More clusters have the template.
    pub const ROLLING_OUT: &str = "RollingOut";
    /// Every cluster is ready.
    pub const ROLLED_OUT: &str = "RolledOut";
    /// Clusters failed.
    pub const CLUSTERS_FAILED: &str = muster_api::constants::REASON_CLUSTERS_FAILED;
    /// The rollout exceeded `maxFailures`.
    pub const ROLLOUT_STOPPED: &str = crate::explain::reasons::ROLLOUT_STOPPED;
    /// The release has failed, and its clusters keep it.
    pub const ROLLOUT_FAILED: &str = muster_api::constants::REASON_ROLLOUT_FAILED;
    /// The release has failed, and its clusters are going back.
    pub const ROLLING_BACK: &str = muster_api::constants::REASON_ROLLING_BACK;
    /// They have.
    pub const ROLLED_BACK: &str = muster_api::constants::REASON_ROLLED_BACK;
    /// Some of them could not.
    pub const ROLLBACK_INCOMPLETE: &str = muster_api::constants::REASON_ROLLBACK_INCOMPLETE;
    /// The rollout is paused by a user or waiting for a soak.
    pub const ROLLOUT_PAUSED: &str = "RolloutPaused";
    /// A removal from many clusters is announced.
    pub const REMOVAL_PENDING: &str =
        muster_api::constants::MANIFEST_WORK_REPLICA_SET_CONDITION_REMOVAL_PENDING;
    /// An agent has restored an object that someone had changed.
    pub const DRIFT_REPAIRED: &str = "DriftRepaired";
    /// A placement reference is invalid.
    pub const INVALID_PLACEMENT: &str = "InvalidPlacement";
    /// The hub's API server refused a work.
    pub const WRITE_REFUSED: &str = crate::explain::reasons::WRITE_REFUSED;
    /// A cluster's agent is offline.
    pub const AGENT_AWAY: &str = crate::explain::reasons::AGENT_AWAY;
    /// The object is being deleted.
    pub const DELETING: &str = crate::explain::reasons::DELETING;
    /// The object is gone.
    pub const DELETED: &str = "Deleted";
    /// The agent has applied the work.
    pub const APPLIED: &str = "Applied";
    /// The agent could not apply the work.
    pub const NOT_APPLIED: &str = "NotApplied";
    /// A condition rule marked the work as degraded.
    pub const DEGRADED: &str = "Degraded";
    /// One of the work's objects is missing.
    pub const NOT_AVAILABLE: &str = "NotAvailable";
    /// The cluster of a terminating work was abandoned.
    pub const CLUSTER_ABANDONED: &str = muster_api::constants::REASON_CLUSTER_ABANDONED;
}

/// Returns the Events for a change in a replica set's status.
pub fn set_events(
    before: &ManifestWorkReplicaSetStatus,
    now: &ManifestWorkReplicaSetStatus,
) -> Vec<EventDraft> {
    let find = |status: &ManifestWorkReplicaSetStatus, type_: &str| {
        conditions::find(&status.conditions, type_).cloned()
    };
    let progressing = names::MANIFEST_WORK_REPLICA_SET_CONDITION_PROGRESSING;
    let verified = names::MANIFEST_WORK_REPLICA_SET_CONDITION_PLACEMENT_VERIFIED;
    let is_new = |type_: &str, reason: &str| {
        let has = |status| find(status, type_).is_some_and(|found| found.reason == reason);
        has(now) && !has(before)
    };
    let message = find(now, progressing).map_or_else(String::new, |found| found.message);
    let mut all = Vec::new();
    if let (None, Some(removal)) = (pending_removal(before), pending_removal(now)) {
        all.push(EventDraft::warning(
            reasons::REMOVAL_PENDING,
            &*removal.message,
        ));
    }
    if is_new(progressing, names::REASON_DELETING) {
        all.push(EventDraft::normal(reasons::DELETING, &*now.message));
        return all;
    }
    if is_new(verified, names::REASON_NOT_AS_EXPECTED) {
        let error = find(now, verified).map_or_else(String::new, |found| found.message);
        all.push(EventDraft::warning(reasons::INVALID_PLACEMENT, error));
    }
    let (counts, earlier) = (&now.summary, &before.summary);
    let is_ready = now.phase == Some(ReplicaSetPhase::Ready);
    let verdict = Verdict::read(now);
    // During a rollback, the clusters that have gone back count as updated.
    let has_gone_back = verdict.is_some_and(Verdict::has_gone_back);
    if counts.updated > earlier.updated && !is_ready && !has_gone_back {
        let note = format!(
            "{} of {} clusters have the template",
            counts.updated, counts.desired_total
        );
        all.push(EventDraft::normal(reasons::ROLLING_OUT, note));
    }
    let failed =
        |status: &ManifestWorkReplicaSetStatus| status.phase == Some(ReplicaSetPhase::Failed);
    if failed(now) && (!failed(before) || counts.degraded > earlier.degraded) {
        all.push(EventDraft::warning(reasons::CLUSTERS_FAILED, &*now.message));
    }
    let reason = verdict.and_then(failure_reason);
    if reason != Verdict::read(before).and_then(failure_reason) {
        all.extend(reason.map(|it| EventDraft::warning(it, &*message)));
    }
    if is_stopped(now) && !is_stopped(before) {
        all.push(EventDraft::warning(reasons::ROLLOUT_STOPPED, &*message));
    } else if is_new(progressing, names::REASON_PAUSED) && !is_stopped(now) {
        let placement_valid =
            find(now, verified).is_none_or(|found| found.status == conditions::TRUE);
        if placement_valid {
            all.push(EventDraft::normal(reasons::ROLLOUT_PAUSED, &*now.message));
        }
    }
    if is_ready && before.phase != Some(ReplicaSetPhase::Ready) {
        all.push(EventDraft::normal(reasons::ROLLED_OUT, &*now.message));
    }
    all
}

/// Returns the reason of the Event for each step of a release that has failed.
const fn failure_reason(verdict: Verdict) -> Option<&'static str> {
    match verdict {
        Verdict::Stopped { is_final: true } => Some(reasons::ROLLOUT_FAILED),
        Verdict::RollingBack => Some(reasons::ROLLING_BACK),
        Verdict::RolledBack => Some(reasons::ROLLED_BACK),
        Verdict::RollbackIncomplete => Some(reasons::ROLLBACK_INCOMPLETE),
        _ => None,
    }
}

/// Returns an Event if more of a set's agents are offline than before.
pub fn offline_event(before: &[Blocker], now: &[Blocker]) -> Option<EventDraft> {
    let offline = BlockerReason::AgentOffline.find_in(now)?;
    let known = BlockerReason::AgentOffline.find_in(before);
    known
        .is_none_or(|known| offline.count > known.count)
        .then(|| EventDraft::warning(reasons::AGENT_AWAY, &*offline.message))
}

/// A two-byte digest of the work state whose changes produce Events.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WorkFingerprint(u16);

impl WorkFingerprint {
    const PENDING: u16 = 0;
    const APPLIED: u16 = 1;
    const DELETING: u16 = 2;
    /// Values from here up are hashes of the message, so a different failure gets a new Event.
    const PROBLEM: u16 = 3;
}

/// Returns a work's fingerprint and the Event for its change since `before`, if any. A work seen
/// for the first time produces no Event.
pub fn work_event(
    before: Option<WorkFingerprint>,
    metadata: &ObjectMeta,
    all: &[Condition],
) -> (WorkFingerprint, Option<EventDraft>) {
    let generation = metadata.generation.unwrap_or_default();
    let deleting = metadata.deletion_timestamp.is_some();
    let problem = work_problem(all, generation).filter(|_| !deleting);
    let fingerprint = WorkFingerprint(if deleting {
        WorkFingerprint::DELETING
    } else if let Some(problem) = &problem {
        let hash = problem.text.bytes().fold(0_u16, |hash, byte| {
            hash.wrapping_mul(31).wrapping_add(byte.into())
        });
        hash.max(WorkFingerprint::PROBLEM)
    } else if conditions::is_true_for(all, names::WORK_APPLIED, generation) {
        WorkFingerprint::APPLIED
    } else {
        WorkFingerprint::PENDING
    });
    // Most calls return here, so build the Event only afterwards.
    if before.is_none_or(|before| before == fingerprint) {
        return (fingerprint, None);
    }
    let event = match (fingerprint.0, problem) {
        (_, Some(problem)) => {
            let reason = match problem.kind {
                ProblemKind::Failed => reasons::NOT_APPLIED,
                ProblemKind::Degraded => reasons::DEGRADED,
                ProblemKind::NotAvailable
                | ProblemKind::Held
                | ProblemKind::Waiting
                | ProblemKind::Unsupported
                | ProblemKind::NotJudged => reasons::NOT_AVAILABLE,
            };
            EventDraft::warning(reason, &*problem.text)
        }
        (WorkFingerprint::DELETING, None) => {
            EventDraft::normal(reasons::DELETING, "waiting for the agent to clean up")
        }
        (WorkFingerprint::APPLIED, None) => {
            let text = format!("generation {generation} is applied");
            EventDraft::normal(reasons::APPLIED, text)
        }
        _ => return (fingerprint, None),
    };
    (fingerprint, Some(event))
}

/// Returns the Event for a work that a watch reports as deleted. Returns `None` without a deletion
/// timestamp, because the work may only have left the watch's label selector.
pub fn removed_work_event(metadata: &ObjectMeta) -> Option<EventDraft> {
    let deleted = metadata.deletion_timestamp.is_some();
    deleted.then(|| EventDraft::normal(reasons::DELETED, "the work is deleted"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn status(
        phase: &str,
        reason: &str,
        updated: i64,
        message: &str,
    ) -> ManifestWorkReplicaSetStatus {
        let condition = json!({"type": "Progressing", "status": "True", "reason": reason,
            "message": message, "lastTransitionTime": "2026-01-01T00:00:00Z"});
        let mut all = vec![condition];
        if phase == "Failed" {
            all.push(
                json!({"type": "Stalled", "status": "True", "reason": "ClustersFailed",
                "lastTransitionTime": "2026-01-01T00:00:00Z"}),
            );
        }
        serde_json::from_value(json!({"phase": phase, "message": message,
            "conditions": all, "summary": {"updated": updated, "desiredTotal": 3}}))
        .unwrap()
    }

    fn lines(all: &[EventDraft]) -> Vec<String> {
        let line = |event: &EventDraft| {
            let kind = if event.warning { "Warning" } else { "Normal" };
            format!("{kind} {}: {}", event.reason, event.note)
        };
        all.iter().map(line).collect()
    }

    #[test]
    fn each_rollout_step_is_reported_once() {
        let history = [
            ManifestWorkReplicaSetStatus::default(),
            status("Progressing", "RollingOutToClusters", 0, "0/3"),
            status("Progressing", "RollingOutToClusters", 1, "0/3"),
            status("Progressing", "Paused", 1, "paused until T"),
            status("Progressing", "RollingOutToClusters", 2, "1/3"),
            status(
                "Failed",
                "Paused",
                2,
                "Rollout is stopped: 1 clusters failed",
            ),
            status(
                "Failed",
                "Paused",
                2,
                "Rollout is stopped: 1 clusters failed, first c1",
            ),
            status("Progressing", "AgentAway", 3, "unknown in 1"),
            status("Ready", "AllClustersReady", 3, "3/3"),
            status("Progressing", "Deleting", 3, "deletion waits for c1"),
        ];
        let events: Vec<String> = history
            .windows(2)
            .flat_map(|pair| lines(&set_events(&pair[0], &pair[1])))
            .collect();
        assert_eq!(
            events,
            [
                "Normal RollingOut: 1 of 3 clusters have the template",
                "Normal RolloutPaused: paused until T",
                "Normal RollingOut: 2 of 3 clusters have the template",
                "Warning ClustersFailed: Rollout is stopped: 1 clusters failed",
                "Warning RolloutStopped: Rollout is stopped: 1 clusters failed",
                "Normal RollingOut: 3 of 3 clusters have the template",
                "Normal RolledOut: 3/3",
                "Normal Deleting: deletion waits for c1",
            ]
        );
        let last = &history[8];
        assert!(set_events(last, last).is_empty());
    }

    #[test]
    fn a_rollback_reports_its_start_and_its_end() {
        let failed = |reason, updated| {
            let mut status = status("Failed", reason, updated, "it crashes");
            let mut ready = status.conditions[0].clone();
            (ready.type_, ready.status) = ("Ready".into(), "False".into());
            status.conditions.push(ready);
            status
        };
        let history = [
            status("Progressing", "RollingOutToClusters", 1, "0/3"),
            failed("RollingBack", 2),
            failed("RollingBack", 3),
            failed("RolledBack", 3),
        ];
        let events = history.windows(2).flat_map(|it| set_events(&it[0], &it[1]));
        let reasons: Vec<_> = events.map(|it| it.reason.to_string()).collect();
        assert_eq!(reasons, ["ClustersFailed", "RollingBack", "RolledBack"]);
    }

    #[test]
    fn each_agent_that_goes_offline_mid_rollout_is_reported_once() {
        let offline = |count, message| {
            vec![Blocker::new(BlockerReason::AgentOffline, message).with_count(count)]
        };
        let history = [
            Vec::new(),
            offline(1, "unknown in 1: c1"),
            offline(2, "unknown in 2: c1 and 1 more"),
            offline(1, "unknown in 1: c2"),
            offline(1, "unknown in 1: c2"),
        ];
        let events: Vec<String> = history
            .windows(2)
            .flat_map(|pair| lines(offline_event(&pair[0], &pair[1]).as_slice()))
            .collect();
        assert_eq!(
            events,
            [
                "Warning AgentAway: unknown in 1: c1",
                "Warning AgentAway: unknown in 2: c1 and 1 more"
            ]
        );
    }

    #[test]
    fn an_invalid_strategy_produces_a_warning() {
        let mut refused = status("Progressing", "Paused", 0, "m");
        let mut verified = refused.conditions[0].clone();
        verified.type_ = "PlacementVerified".to_owned();
        (verified.status, verified.reason) = ("False".to_owned(), "NotAsExpected".to_owned());
        verified.message = "placement p: maxConcurrency: must be more than 0".to_owned();
        refused.conditions.push(verified);
        assert_eq!(
            lines(&set_events(
                &ManifestWorkReplicaSetStatus::default(),
                &refused
            )),
            ["Warning InvalidPlacement: placement p: maxConcurrency: must be more than 0"]
        );
    }

    fn work(conditions: &Value, metadata: Value) -> (ObjectMeta, Vec<Condition>) {
        let metadata = serde_json::from_value(metadata).unwrap();
        (
            metadata,
            serde_json::from_value(conditions.clone()).unwrap(),
        )
    }

    #[test]
    fn work_changes_produce_events_but_the_initial_state_does_not() {
        let condition = |type_: &str, status: &str, message: &str| {
            json!([{"type": type_, "status": status, "observedGeneration": 1, "reason": "R",
                "message": message, "lastTransitionTime": "2026-01-01T00:00:00Z"}])
        };
        let live = json!({"generation": 1, "finalizers": ["f"]});
        let mut terminating = live.clone();
        terminating["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        let applied = condition("Applied", "True", "done");
        let states = [
            work(&applied, live.clone()),
            work(&condition("Applied", "False", "no such type"), live.clone()),
            work(&condition("Applied", "False", "no such type"), live.clone()),
            work(
                &condition("Applied", "False", "no such namespace"),
                live.clone(),
            ),
            work(&json!([]), live.clone()),
            work(&applied, live),
            work(&applied, terminating.clone()),
            work(&applied, terminating),
        ];
        let mut fingerprint = None;
        let mut events = Vec::new();
        for (metadata, conditions) in &states {
            let (now, event) = work_event(fingerprint, metadata, conditions);
            fingerprint = Some(now);
            events.extend(event);
        }
        assert_eq!(
            lines(&events),
            [
                "Warning NotApplied: no such type",
                "Warning NotApplied: no such namespace",
                "Normal Applied: generation 1 is applied",
                "Normal Deleting: waiting for the agent to clean up",
            ]
        );
    }
}
