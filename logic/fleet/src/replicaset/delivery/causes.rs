//! Says why a rollout or a cluster has failed.

use std::sync::Arc;

use crate::release::Cause;
use crate::replicaset::state::ReplicaSet;
use crate::replicaset::status::problems::{ProblemKind, one_line};
use crate::replicaset::status::rollout_summary::describe_stop;

impl ReplicaSet {
    /// Returns why the rollout of a placement cannot go on, if that is so.
    pub(crate) fn cause_of_failure(&self) -> Option<Cause> {
        let placements = self.placements.values();
        placements
            .filter(|_| !self.policy.is_return())
            .find_map(|placement| {
                let wait = placement.wait.as_ref();
                if let Some(wait) = wait.filter(|it| it.is_overdue(self.now, self.policy.resumed)) {
                    let awaited = &wait.gate.awaited;
                    return Some(Cause {
                        reason: one_line(&format!(
                            "the deadline passed while waiting for {awaited}"
                        )),
                        cluster: None,
                    });
                }
                let rollout = placement.rollout().filter(|_| self.policy.fails)?;
                let retried = self.policy.retried;
                let (first, count) = if let Some(stopped) = rollout.too_many_failures(retried) {
                    (stopped.first, describe_stop(&stopped, ""))
                } else {
                    let stopped = rollout.failures_in(wait?.gate.canary?, retried)?;
                    (
                        stopped.first,
                        "no cluster of the first group succeeded".to_owned(),
                    )
                };
                // The work of a cluster that has gone back no longer shows the problem.
                let why = (self.late_failure_of(first))
                    .map_or_else(|| self.describe_failure(first), |it| it.reason.clone());
                Some(Cause {
                    reason: format!("{why}; {count}"),
                    cluster: Some(first.to_owned()),
                })
            })
    }

    /// Says why a cluster has failed.
    pub(crate) fn describe_failure(&self, cluster: &str) -> String {
        let name = cluster.into();
        let mut works = (self.live_works_in(&name)).filter_map(|it| self.works.get(&it));
        let problem = works.find_map(|it| it.facts.problem.as_ref());
        let overdue = "did not succeed within progressDeadline";
        match (self.unrendered.get(cluster), problem.map(Arc::as_ref)) {
            (Some(error), _) => format!("{}, on cluster {cluster}", one_line(error)),
            (None, Some(it)) if it.kind >= ProblemKind::Waiting => {
                format!("{}, on cluster {cluster}, which {overdue}", it.text)
            }
            (None, Some(it)) => format!("{}, on cluster {cluster}", it.text),
            (None, None) => format!("cluster {cluster} {overdue}"),
        }
    }
}
