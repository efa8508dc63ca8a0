//! Decides when a rollout has failed or is complete.

use super::course::{Course, Policy};
use super::problems::{ProblemKind, one_line};
use super::rollout_summary::describe_stop;
use super::state::{Replan, ReplicaSet};
use super::work_key::WorkKey;
use crate::rollout::Tally;

impl ReplicaSet {
    /// Sets the policy.
    pub fn set_policy(&mut self, policy: Policy) {
        if self.policy.gates != policy.gates {
            self.replan.get_or_insert(Replan::Clusters);
        }
        if self.policy != policy {
            self.policy = policy;
            self.recheck_gates();
        }
    }

    /// Sets the course. Clusters that have started but do not have the template yet wait again.
    pub fn set_course(&mut self, course: Course) {
        if self.course != course {
            self.course = course;
            self.replan = Some(Replan::Template);
        }
    }

    /// Returns in one line why the template has failed, if it has.
    pub fn failure(&mut self) -> Option<String> {
        self.plan();
        if self.course != Course::Forward || self.pause.all {
            return None;
        }
        self.placements.values().find_map(|placement| {
            if let Some(wait) = placement
                .wait
                .as_ref()
                .filter(|wait| wait.is_overdue(self.now))
            {
                return Some(one_line(&format!(
                    "the deadline passed while waiting for {}",
                    wait.gate.awaited
                )));
            }
            let rollout = placement.rollout().filter(|_| self.policy.fails)?;
            let stopped = rollout.too_many_failures(self.policy.retried)?;
            let mut works = placement.works.get(stopped.first).into_iter().flatten();
            let problem = works.find_map(|name| {
                let key = WorkKey {
                    cluster: stopped.first.into(),
                    name: name.clone(),
                };
                self.works
                    .get(&key)
                    .filter(|work| work.is_current())?
                    .facts
                    .problem
                    .as_ref()
            });
            let overdue = "it did not succeed within progressDeadline";
            let cause = match (self.unrendered.get(stopped.first), problem) {
                (Some(error), _) => one_line(error),
                (None, Some(it)) if it.kind >= ProblemKind::Waiting => {
                    format!("{overdue}: {}", it.text)
                }
                (None, Some(it)) => it.text.to_string(),
                (None, None) => overdue.to_owned(),
            };
            Some(format!("{}: {cause}", describe_stop(&stopped)))
        })
    }

    /// Returns whether every cluster has its result, and the set accepts them. A failure after that is
    /// not the fault of the rollout.
    pub fn is_complete(&self) -> bool {
        let Tally {
            succeeded,
            failed,
            timed_out,
            ..
        } = self.tally();
        let failures = failed + timed_out;
        self.course == Course::Forward
            && self.replan.is_none()
            && succeeded > 0
            && (succeeded + failures) as usize == self.desired
            && (failures == 0 || self.policy.fails)
            && self.placements.values().all(|placement| {
                // The decisions of a placement are written before its count.
                let facts = placement.facts.as_ref();
                facts.is_some_and(|facts| facts.selected as usize == facts.clusters.len())
                    && placement
                        .rollout()
                        .is_some_and(|it| it.too_many_failures(None).is_none())
            })
    }
}
