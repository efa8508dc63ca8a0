//! What a work tells the rollout of its cluster.

use jiff::Timestamp;

use crate::replicaset::inputs::WorkFacts;
use crate::replicaset::policy::Policy;
use crate::rollout::{ClusterState, Report, Rollout, cluster_state, has_apply_failed};

pub(crate) fn report_of(work: &WorkFacts, now: Timestamp) -> Report {
    let (state, since) = cluster_state(work.generation, &work.conditions);
    let conditions = &work.conditions;
    Report {
        state,
        // A spoke whose clock runs ahead must not delay other clusters.
        since: since.filter(|since| *since <= now),
        started: work.started,
        observed_seconds: (conditions.is_observed).then_some(conditions.observed_seconds),
        has_replaced_pods: conditions.has_replaced_pods,
        is_late: work.is_late(),
        is_held: conditions.is_held && work.is_seen,
    }
}

/// The report of a cluster that has succeeded with the template in an earlier release.
const BYSTANDER: Report = Report {
    state: ClusterState::Succeeded,
    since: Some(Timestamp::UNIX_EPOCH),
    started: Some(Timestamp::UNIX_EPOCH),
    observed_seconds: None,
    has_replaced_pods: false,
    is_late: false,
    is_held: false,
};

/// Passes a cluster's progress to its rollout. `work` is the one with the current template.
pub(crate) fn record_progress(
    rollout: &mut Rollout,
    cluster: &str,
    work: Option<&WorkFacts>,
    policy: &Policy,
    now: Timestamp,
) {
    let judged = work.filter(|it| !policy.is_bystander(it));
    let report = work.map(|_| judged.map_or(BYSTANDER, |it| report_of(it, now)));
    rollout.report(cluster, report, now);
    let has_failed = judged.is_some_and(|it| has_apply_failed(it.generation, &it.conditions));
    rollout.set_apply_failed(cluster, has_failed);
}
