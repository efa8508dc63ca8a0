//! Reads the status of a hub up to release 0.3, which has neither the condition `Settled` nor
//! `status.blockers`, and has their facts only in its messages. Nothing new belongs here.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use muster_api::blockers::{Blocker, BlockerReason};
use muster_api::replicaset::ReplicaSetPhase;
use muster_api::set_options::OnFailure;
use muster_api::{conditions, constants as names};

use super::phrases::{
    DELETION_WAITS_FOR, NO_ROLLBACK_TARGET, NO_UPDATES_FOR, NOT_RENDERED_IN, OFFLINE_SINCE,
    PAUSED_TO_WAIT, REVISIONS_NOT_KEPT, ROLLED_BACK_IN, STAY_UNTIL_PLACEMENT, STOPPED,
    TIMED_OUT_IN, WAITING_FOR,
};
use super::settled::{Activity, FailingRollout};
use crate::rollout::Strategy;
use crate::set::{ManifestWorkReplicaSet, SetStatus};

/// Separates the parts of a message. A text from a cluster never has it.
const SEPARATOR: &str = "; ";

/// Returns whether a set has failed, and is expected to make no further progress.
pub(crate) fn is_settled(
    set: &ManifestWorkReplicaSet,
    status: &SetStatus,
    progressing: &Condition,
) -> bool {
    let message = &progressing.message;
    let activity = match &*progressing.reason {
        names::REASON_ROLLING_BACK => return false,
        names::REASON_ROLLED_BACK | names::REASON_NOT_AS_EXPECTED => return true,
        names::REASON_ROLLOUT_FAILED => {
            let options = set.spec.options.clone();
            let options = options.with_annotations(set.metadata.annotations.as_ref());
            return message.contains(NO_ROLLBACK_TARGET)
                || !options.is_ok_and(|it| it.on_failure == Some(OnFailure::Rollback));
        }
        _ if status.phase != Some(ReplicaSetPhase::Failed) => return false,
        names::REASON_PAUSED if message.starts_with(STOPPED) => Activity::Stopped,
        names::REASON_PAUSED if message.starts_with(PAUSED_TO_WAIT) => Activity::Waiting,
        names::REASON_PAUSED => Activity::Paused,
        names::REASON_CLUSTERS_FAILED => Activity::Finished,
        _ => Activity::Running,
    };
    let given_up = status.message.split(SEPARATOR).filter_map(|part| {
        let mut starts = [TIMED_OUT_IN, NOT_RENDERED_IN, ROLLED_BACK_IN].into_iter();
        let rest = starts.find_map(|start| part.strip_prefix(start))?;
        rest.split(',').next()?.parse::<i64>().ok()
    });
    let rollout = FailingRollout {
        activity,
        has_deadline: set.spec.placement_refs.iter().any(|reference| {
            Strategy::read(&reference.rollout_strategy).is_ok_and(|it| it.has_deadline())
        }),
        given_up: given_up.sum(),
        counts: status.summary,
    };
    rollout.is_settled()
}

/// Returns the blockers of a set. Without the field, these are those that its messages describe, as
/// far as explanations use them.
pub fn blockers_of(set: &ManifestWorkReplicaSet) -> Vec<Blocker> {
    let Some(status) = &set.status else {
        return Vec::new();
    };
    if let Some(blockers) = &status.blockers {
        return blockers.clone();
    }
    let parts = || status.message.split(SEPARATOR);
    let has_unrendered = parts().any(|it| it.starts_with(NOT_RENDERED_IN));
    let found = parts().filter_map(|part| {
        let known = wait(part).or_else(|| unwritten(part, has_unrendered));
        known.or_else(|| unbound(part))
    });
    found
        .chain(parts().find_map(offline))
        .chain(invalid_placement(status))
        .collect()
}

fn wait(part: &str) -> Option<Blocker> {
    let reason = match part {
        _ if part.starts_with(WAITING_FOR) => BlockerReason::RolloutWaiting,
        _ if part.starts_with(DELETION_WAITS_FOR) => BlockerReason::DeletionWaiting,
        _ if part.starts_with(REVISIONS_NOT_KEPT) => BlockerReason::RevisionsNotKept,
        _ if part.contains(STAY_UNTIL_PLACEMENT) => BlockerReason::NoDecisions,
        _ => return None,
    };
    Some(Blocker::new(reason, part))
}

fn unwritten(part: &str, has_unrendered: bool) -> Option<Blocker> {
    let (cluster, text) = part.strip_prefix("cluster ")?.split_once(": ")?;
    let counted = text.strip_suffix(" more");
    let error = match counted.and_then(|rest| rest.rsplit_once(", and ")) {
        Some((error, others)) if others.parse::<usize>().is_ok() => error,
        _ => text,
    };
    let reason = if has_unrendered {
        BlockerReason::NotRendered
    } else {
        BlockerReason::WriteRefused
    };
    Some(Blocker::new(reason, error).with_name(cluster))
}

fn unbound(part: &str) -> Option<Blocker> {
    let (count, rest) = part.strip_prefix(NO_UPDATES_FOR)?.split_once(' ')?;
    let first = rest.split_once(", first ")?.1.split(',').next()?;
    let blocker = Blocker::new(BlockerReason::NotBound, part).with_name(first);
    Some(blocker.with_count(count.parse().ok()?))
}

fn offline(part: &str) -> Option<Blocker> {
    let (cluster, rest) = part.split_once(": the agent of ")?.1.split_once(' ')?;
    let since = rest.split_once(OFFLINE_SINCE)?.1.trim_start();
    let mut blocker = Blocker::new(BlockerReason::AgentOffline, part).with_name(cluster);
    blocker.since = Some(Time(since[..=since.find('Z')?].parse().ok()?));
    Some(blocker)
}

fn invalid_placement(status: &SetStatus) -> Option<Blocker> {
    let kind = names::MANIFEST_WORK_REPLICA_SET_CONDITION_PLACEMENT_VERIFIED;
    let message = &conditions::find(&status.conditions, kind)?.message;
    let (name, error) = message.strip_prefix("placement ")?.split_once(": ")?;
    Some(Blocker::new(BlockerReason::InvalidPlacement, error).with_name(name))
}

/// The messages are literals, because they must stay those of the released hubs.
#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn read(message: &str) -> Value {
        let set = serde_json::from_value(json!({"status": {"message": message}}));
        json!(blockers_of(&set.unwrap()))
    }

    #[test]
    fn the_details_of_clusters_are_read() {
        let offline = "ManifestWorks available in 0/3 clusters, unknown in 2: the agent of c3 and \
                       1 more has been offline since 2026-01-02T03:04:05Z";
        let unbound = "no updates for 3 clusters, first c1, because no ManagedClusterSetBinding \
                       admits namespace shop";
        assert_eq!(
            read(&format!(
                "{offline}; not rendered in 1, first c2; cluster c2: x; {unbound}"
            )),
            json!([
                {"reason": "NotRendered", "name": "c2", "message": "x"},
                {"reason": "NotBound", "name": "c1", "count": 3, "message": unbound},
                {"reason": "AgentOffline", "name": "c3", "since": "2026-01-02T03:04:05Z",
                    "message": offline},
            ])
        );
    }

    #[test]
    fn an_api_error_is_quoted_in_full() {
        let error = "needs a, b, and c, and nothing more";
        for rest in ["", ", and 2 more", "; feedback is too large"] {
            assert_eq!(
                read(&format!("m; cluster c1: {error}{rest}")),
                json!([{"reason": "WriteRefused", "name": "c1", "message": error}])
            );
        }
    }

    #[test]
    fn waits_are_read() {
        for (reason, message) in [
            ("RolloutWaiting", "waiting for an approval"),
            (
                "NoDecisions",
                "the works in 6 clusters stay until placement p has decisions",
            ),
            (
                "DeletionWaiting",
                "deletion waits for 1 ManifestWork, first c1/web",
            ),
            ("RevisionsNotKept", "revisions are not kept: x"),
        ] {
            let expected = json!([{"reason": reason, "message": message}]);
            assert_eq!(read(&format!("m; {message}")), expected);
        }
    }

    #[test]
    fn cluster_errors_are_not_read_as_timeouts() {
        let is_final = |message: &str| {
            let status = json!({"phase": "Failed", "message": message,
                "summary": {"desiredTotal": 5}, "conditions": [{"reason": "ClustersFailed",
                    "lastTransitionTime": "2026-01-01T00:00:00Z"}]});
            let status: SetStatus = serde_json::from_value(status).unwrap();
            is_settled(
                &ManifestWorkReplicaSet::default(),
                &status,
                &status.conditions[0],
            )
        };
        assert!(!is_final(
            "m; first failed c1: waited, timed out in 7, and more"
        ));
        assert!(is_final(
            "m; timed out in 3, first c1; not rendered in 2, first c2"
        ));
    }
}
